//! What the tasks of a crowd request.

use rm_core::credit::Units;
use rm_core::id::ResourceKey;
use rm_core::modes::ConflictTable;
use rm_core::resource::ResourceType;
use rm_dlm::{CounterType, DlmType};
use rm_rwlock::{RwCredit, RwLockType};
use rm_types::byte_range::ByteRangeType;
use rm_types::id_range::{Count, IdRangeType};
use rm_types::sequence::SequenceType;
use rm_types::{PathType, SemaphoreType};

use super::simulation::{Simulation, Traffic};

rm_core::lock_type! {
    /// Two shared modes that exclude each other, and an exclusive mode.
    struct Bridge { id: 6_001, name: "bridge" }
    enum Use {
        East: write, conflicts [West, Repair];
        West: write, conflicts [East, Repair];
        Repair: write, conflicts [East, West, Repair];
    }
}

/// A resource, and the requests for it.
#[derive(Clone, Copy, Debug)]
pub(super) enum Subject {
    /// Each request takes one permit.
    Semaphore {
        permits: u64,
    },
    /// The given percentage of the requests write.
    RwLock {
        writes: u64,
    },
    /// Every request is an upgradable reader of a read-write lock.
    Upgradable,
    /// A request covers two of 17 blocks, and every fourth one writes.
    ByteRange,
    /// All modes are equally likely.
    Path,
    /// All modes are equally likely.
    SixModes,
    /// All modes are equally likely.
    Table,
    Counter,
    Sequence,
    /// Each request takes ten IDs.
    Ids,
}

/// Tasks that each repeat one request. Times are in microseconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Workload {
    pub(super) subject: Subject,
    pub(super) clients: u64,
    /// The number of tasks in each client.
    pub(super) tasks: u64,
    /// The number of agents between the clients and the server.
    pub(super) agents: u64,
    /// The mean duration of a hold.
    pub(super) hold: u64,
    /// The mean time between a task's requests.
    pub(super) pause: u64,
    /// The time that a message takes on a link.
    pub(super) delay: u64,
    pub(super) timeout: Option<u64>,
    /// The percentage of `try` requests.
    pub(super) tries: u64,
    /// Whether a task of the server holds the whole resource throughout.
    pub(super) is_held: bool,
    /// Whether each request belongs to its own lock transaction.
    pub(super) has_transactions: bool,
    /// The number of requests to count.
    pub(super) requests: u64,
}

impl Workload {
    /// Returns the workload of three clients with eight tasks each, and holds of 20 ms.
    pub(super) const fn of(subject: Subject) -> Self {
        Self {
            subject,
            clients: 3,
            tasks: 8,
            agents: 0,
            hold: 20_000,
            pause: 0,
            delay: 100,
            timeout: None,
            tries: 0,
            is_held: false,
            has_transactions: false,
            requests: 300,
        }
    }

    /// Returns this workload with ten times the tasks, and ten times the permits of a semaphore.
    pub(super) const fn tenfold(mut self) -> Self {
        self.tasks *= 10;
        if let Subject::Semaphore { permits } = &mut self.subject {
            *permits *= 10;
        }
        self
    }

    pub(super) fn run(&self) -> Traffic {
        match self.subject {
            Subject::Semaphore { permits } => {
                self.run_type(&SemaphoreType::with_units(permits), &|_, _| Units(1))
            }
            Subject::RwLock { writes } => self.run_type(&RwLockType::default(), &|draw, all| {
                let is_write = draw % 100 < writes;
                if is_write { *all } else { RwCredit::READ }
            }),
            Subject::Upgradable => {
                self.run_type(&RwLockType::default(), &|_, _| RwCredit::UPGRADABLE)
            }
            Subject::ByteRange => self.run_type(&ByteRangeType::default(), &|draw, _| {
                let blocks = draw % 16..draw % 16 + 2;
                match (draw >> 4) % 4 {
                    0 => ByteRangeType::default().write(blocks),
                    _ => ByteRangeType::read(blocks),
                }
            }),
            Subject::Path => self.run_table::<PathType>(),
            Subject::SixModes => self.run_type(&DlmType::default(), &|draw, all| {
                pick(&rm_dlm::Mode::ALL, draw).level(all)
            }),
            Subject::Table => self.run_table::<Bridge>(),
            Subject::Counter => self.run_type(&CounterType::default(), &|_, _| Units(1)),
            Subject::Sequence => self.run_type(&SequenceType::default(), &|_, _| Units(1)),
            Subject::Ids => self.run_type(&IdRangeType::default(), &|_, _| Count(10)),
        }
    }

    fn run_table<T: ConflictTable>(&self) -> Traffic {
        self.run_type(&T::default(), &|draw, _| pick(T::MODES, draw).into())
    }

    /// Runs requests for the amounts that `choose` returns for a random number and the capital.
    fn run_type<T: ResourceType>(
        &self,
        resource_type: &T,
        choose: &dyn Fn(u64, &T::Credit) -> T::Level,
    ) -> Traffic {
        let key = ResourceKey::new(b"crowd").expect("a valid name");
        let capital = resource_type.capital(&key);
        Simulation::<T>::new(self, &capital, &|draw| choose(draw, &capital)).run()
    }
}

fn pick<M: Copy>(modes: &[M], draw: u64) -> M {
    modes[draw as usize % modes.len()]
}
