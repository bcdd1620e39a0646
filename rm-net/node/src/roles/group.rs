//! Groups, whose members find each other and share shards.

use super::announcement::Peer;
use super::member::Member;
use super::names::seat_name;
use super::plan::SEATS;
use super::view::{Seat, View};
use super::watch::{Observed, Watch};
use crate::client::Client;

/// Number of seats in a model, whose steps and tasks are limited. It is a power of two.
const MODEL_SEATS: usize = 4;

impl Client {
    /// Starts to watch the group called `name`, without joining it. Keep the handle, because it
    /// takes 129 requests to read a group's state.
    ///
    /// A name has 1 to 200 bytes and does not contain `/@`. An invalid name is reported at the first
    /// use of the handle.
    #[must_use]
    pub fn group(&self, name: impl Into<String>) -> Group {
        let name = name.into();
        let count = if self.is_in_model() {
            MODEL_SEATS
        } else {
            SEATS
        };
        let seats = (0..count).map(|seat| seat_name(&name, seat)).collect();
        Group {
            view: View::start(self, &name, seats),
            client: self.clone(),
            name,
        }
    }
}

/// The live members of a service, which can divide shards among themselves.
///
/// A group has at most 128 members, or four in a model. Clones, watches and members of one handle
/// share its view of the group.
///
/// # Examples
///
/// ```no_run
/// # async fn serve(_shard: usize, _fence: u64) {}
/// # async fn run() -> Result<(), Box<dyn std::error::Error>> {
/// let client = rm_net::Client::from_env().await?;
/// let mut member = client.group("indexers").join("10.0.0.7:8080", 12);
/// while let Some(shard) = member.next().await? {
///     tokio::spawn(async move {
///         tokio::select! {
///             () = serve(shard.index(), shard.fence()) => {}
///             () = shard.revoked() => {}
///         }
///     });
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct Group {
    view: View,
    client: Client,
    name: String,
}

impl Group {
    /// Joins the group in the background, until the result is dropped. [`Member::next`] returns the
    /// member's shards, and reports any error.
    ///
    /// Watchers receive `label`, which has at most 100 bytes. All members must pass the same number
    /// of `shards`, from 0 to 4,096. Their loads differ by at most 10%, or by one shard.
    ///
    /// A member gets no shard while a shard of another number has an owner.
    pub fn join(&self, label: &str, shards: usize) -> Member {
        Member::start(&self.client, &self.name, self.view.clone(), label, shards)
    }

    /// Watches the list of members. All watchers list the members in the same order.
    #[must_use]
    pub fn watch(&self) -> Watch<Vec<Peer>> {
        Watch::new(self.view.clone(), |seats| {
            let members = seats.iter().filter_map(Seat::announcement);
            Observed::Known(members.map(|member| member.peer.clone()).collect())
        })
    }
}
