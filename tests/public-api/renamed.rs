//! Calls to documented functions outside the stable API, under the names and paths that releases
//! `3577b74` and `878391e3` used. The generated checks cover only the paths of these types.
//!
//! The last two functions check that each renamed stable item has the same type under both names.

#![allow(
    dead_code,
    clippy::type_complexity,
    reason = "the functions only have to compile"
)]

use std::convert::identity;
use std::sync::Arc;
use std::time::Duration;

use rm_core::book::{Book, BookLoan, Lessee, Opening};
use rm_core::circle::Look;
use rm_core::cluster::Lender;
use rm_core::credit::Colour;
use rm_core::effect::Effects;
use rm_core::fake::FakeNetwork;
use rm_core::id::{LoanId, Order, PeerId, Token};
use rm_core::owner::{Owner, Settings};
use rm_core::resource::ResourceType;
use rm_core::runtime::{Domain, Handle, LockTransaction};
use rm_core::session::{
    ClockLook, CreditorSession, DebtorLease, DebtorSession, JumpWatch, LeaseTerms, Session,
    VoidReason,
};
use rm_core::time::Time;
use rm_net::{Node, NodeBuilder};
use rm_rwlock::{Read, RwLockType, Value, guarded};
use rm_txn::{Home, Standing, Storage, TransactionId};

const _: Duration = LeaseTerms::trust(Duration::from_secs(15));

fn leases() {
    let _: fn(DebtorLease, Time, Duration) -> DebtorLease = DebtorLease::with_patience;
    let _: fn(&DebtorLease) -> bool = DebtorLease::was_trusted;
    let _: fn(&mut JumpWatch, Time) -> ClockLook = JumpWatch::look;
}

fn sessions() {
    let _: fn(&CreditorSession) -> Option<&VoidReason> = CreditorSession::void_reason;
    let _: fn(&CreditorSession) -> usize = CreditorSession::under_way;
    let _: fn(&DebtorSession) -> Option<&VoidReason> = DebtorSession::void_reason;
    let _: fn(&DebtorSession) -> usize = DebtorSession::under_way;
    let _: fn(&DebtorSession) -> bool = DebtorSession::has_claims_to_say;
    let _: fn(&Session) -> bool = Session::has_unheard;
    let _: fn(&Session) -> bool = Session::has_claims_to_say;
    let _: fn(&Session) -> bool = Session::is_void;
}

fn clusters(network: &FakeNetwork<u8>) {
    let _: fn(&Lender) -> bool = Lender::is_relieved;
    let _: fn(&Look) -> Option<Order> = Look::looker;
    let _: Option<(PeerId, Look)> = network.next_look();
    network.lose_looks();
}

fn owners<T: ResourceType>(
    owner: &Owner<T>,
    holder: fn(PeerId) -> Lessee,
    peer: fn(&BookLoan<T::Credit>) -> PeerId,
) {
    let _: fn(&Owner<T>) -> Option<Colour> = Owner::colour;
    let _: fn(&Owner<T>, &T::Level) -> bool = Owner::lets_pass;
    let _: fn(&Owner<T>) -> u64 = Owner::numbers_end;
    let _: fn(&mut Owner<T>, u64) = Owner::on_passed;
    let _: fn(&mut Owner<T>, Time, Token, &T::Level, u64) = Owner::book_in;
    let _: fn(&mut Owner<T>, Time, PeerId, &mut Effects<T>) = Owner::on_debtor_silent;
    let _: fn(Arc<Settings>, T::Credit, u32, u64, LoanId) -> Owner<T> = Owner::gathering;
    let _: fn(&Owner<T>) -> bool = Owner::is_gathering;
    let _: fn(&mut Owner<T>, Time, Order, &mut Effects<T>) = Owner::wind_up;
    let _: fn(&Owner<T>) -> bool = Owner::is_winding_up;
    let _: fn(&Owner<T>) -> bool = Owner::is_wound_up;
    let ledger: Book<T::Credit> = owner.book(holder);
    let _: Opening<T::Credit> = Opening::of_book(ledger, peer);
}

fn transactions(server: &Home, id: TransactionId, storage: &impl Storage) -> Standing {
    server.standing(id, storage)
}

fn stable_functions() {
    let _: [fn() -> Node; 2] = [Node::standalone, Node::in_process];
    let _: [fn(NodeBuilder) -> Node; 2] = [NodeBuilder::standalone, NodeBuilder::in_process];
    let _: [fn(&Domain) -> LockTransaction; 2] = [Domain::transaction, Domain::lock_transaction];
    let _: [fn(&Value) -> bool; 2] = [Value::is_doubtful, Value::may_be_stale];
}

fn stable_types() {
    type Owned = Handle<RwLockType>;

    let _: fn(rm_net::Named) -> rm_net::LockSpec = identity;
    let _: fn(rm_rwlock::Named) -> rm_rwlock::LockSpec = identity;
    let _: fn(rm_rwlock::all::Named) -> rm_rwlock::all::LockSpec = identity;

    let _: fn(guarded::Opened<u8, Read, Owned>) -> guarded::DataGuard<u8, Read, Owned> = identity;
    let _: fn(guarded::OpenRead<'static, u8>) -> guarded::DataReadGuard<'static, u8> = identity;
    let _: fn(guarded::OpenUpgradable<'static, u8>) -> guarded::DataUpgradableGuard<'static, u8> =
        identity;
    let _: fn(guarded::OpenWrite<'static, u8>) -> guarded::DataWriteGuard<'static, u8> = identity;
    let _: fn(guarded::OwnedOpenRead<u8>) -> guarded::OwnedDataReadGuard<u8> = identity;
    let _: fn(guarded::OwnedOpenUpgradable<u8>) -> guarded::OwnedDataUpgradableGuard<u8> = identity;
    let _: fn(guarded::OwnedOpenWrite<u8>) -> guarded::OwnedDataWriteGuard<u8> = identity;
    let _: fn(guarded::OpenedAlone<u8, Owned>) -> guarded::GenericDataExclusiveGuard<u8, Owned> =
        identity;
    let _: fn(guarded::OpenExclusive<'static, u8>) -> guarded::DataExclusiveGuard<'static, u8> =
        identity;
    let _: fn(guarded::OwnedOpenExclusive<u8>) -> guarded::OwnedDataExclusiveGuard<u8> = identity;
}
