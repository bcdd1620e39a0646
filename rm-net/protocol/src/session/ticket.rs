//! Tickets, which prove that a `Hello` packet really comes from the process incarnation that it
//! names.
//!
//! The number that identifies a process incarnation is public, because it is part of every
//! request's ordering key. That number alone must therefore not suffice to open a session.
//! Otherwise another peer could end the process's current session, or claim its loans after a
//! change of root. Each process chooses a random *ticket* at startup, and its incarnation number is
//! a hash of that ticket. Only creditors receive the ticket. Any creditor can verify it without
//! prior knowledge of the process.
//!
//! An incarnation number is the SHA-256 hash of the ticket, truncated to the 64 bits of a [`Boot`].
//! Finding another ticket for a given number takes about 2^63 attempts, which must be completed
//! while that process is still running. An eavesdropper on the connection can read the ticket, and
//! only TLS prevents that.

use core::fmt;

use rm_core::id::Boot;
use sha2::{Digest as _, Sha256};

use super::effect::Refusal;
use super::packet::{Hello, RefuseCode};

/// The length of a ticket in bytes.
pub const TICKET_BYTES: usize = 16;

/// The prefix that is hashed before the ticket, for cryptographic domain separation.
const DOMAIN: &[u8] = b"rm/boot/1";

/// The secret of a process incarnation, chosen at random at startup. It is never printed.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Ticket(pub [u8; TICKET_BYTES]);

impl Ticket {
    /// Returns the incarnation number that belongs to this ticket.
    #[must_use]
    pub fn boot(&self) -> Boot {
        let hash = Sha256::new().chain_update(DOMAIN).chain_update(self.0);
        let mut number = [0; 8];
        number.copy_from_slice(&hash.finalize()[..8]);
        Boot(u64::from_be_bytes(number))
    }
}

impl fmt::Debug for Ticket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Ticket(..)")
    }
}

/// Checks that the ticket in `hello` matches the process incarnation that the sender claims to be.
///
/// # Errors
///
/// Returns the [`Refusal`] to send to the peer.
pub fn check_ticket(hello: &Hello) -> Result<(), Refusal> {
    // A constant-time comparison is unnecessary, because both the hash and its expected value are
    // public.
    if hello.ticket.boot() == hello.boot {
        return Ok(());
    }
    let text = "the ticket does not match the incarnation number in the hello: that number must \
                be the hash of the ticket";
    Err(Refusal::new(RefuseCode::Denied, text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::session::packet::WIRE_VERSION;

    fn hello(ticket: Ticket, boot: Boot) -> Hello {
        Hello {
            version: WIRE_VERSION,
            release: crate::session::packet::Release::CURRENT,
            name: b"web-1".to_vec(),
            boot,
            ticket,
            session: 2,
            reg: 0,
            next_expected: 1,
            capitals: Vec::new(),
            options: Default::default(),
        }
    }

    #[test]
    fn only_matching_ticket_is_accepted() {
        let (own, other) = (Ticket([7; 16]), Ticket([8; 16]));
        assert_eq!(check_ticket(&hello(own, own.boot())), Ok(()));
        let refusal = check_ticket(&hello(other, own.boot())).unwrap_err();
        assert_eq!(refusal.code, RefuseCode::Denied);
    }

    #[test]
    fn incarnation_number_matches_test_vector() {
        // Other implementations must compute the same value.
        assert_eq!(Ticket([0; 16]).boot(), Boot(0x680b_9414_6591_8a1f));
    }

    #[test]
    fn a_ticket_is_never_printed() {
        assert_eq!(format!("{:?}", Ticket([7; 16])), "Ticket(..)");
    }
}
