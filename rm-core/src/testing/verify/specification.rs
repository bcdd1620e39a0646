//! Verification of a resource type against the conflict table that its author intends.

use super::scenarios::Ask;
use super::{
    Budget, CheckedLaws, Failed, Samples, Verified, check_laws, check_protocol, without_panic,
};
use crate::access::Access;
use crate::credit::{Credit, Level, Opaque};
use crate::modes::{ConflictTable, MODES_MAX};
use crate::resource::registration::real_epochs;
use crate::resource::{Lending, ResourceType};
use crate::testing::any_key;

const EPOCH_ADVICE: &str = "check `ResourceType::opening` and the capital: a server's first epoch \
                            is the number of minutes since 2020";

/// Runs all checks on a type from [`lock_type!`](crate::lock_type).
///
/// # Errors
///
/// Returns the first failure.
pub fn verify_table<T: ConflictTable>(lock_type: T) -> Result<Verified, Failed> {
    Specification::of_table(lock_type).verify()
}

/// The intended modes of a resource type, and the conflicts between them.
///
/// The laws show only that a type is consistent. A specification also shows that the type excludes
/// the requests that you want it to exclude.
///
/// Requires the feature `verify` of `rm-net`.
///
/// # Examples
///
/// ```no_run
/// # mod rm_net { pub use rm_core::testing::verify; pub use rm_rwlock as rwlock; }
/// use rm_net::verify::{Failed, Specification};
/// use rm_net::rwlock::{RwCredit, RwLockType};
///
/// let small = RwLockType::with_shares(3);
/// Specification::new(small.clone())
///     .read("read", RwCredit::READ, &["write"])
///     .write("write", small.write(), &["read", "write"])
///     .deployed_as(RwLockType::default())
///     .verify()?;
/// # Ok::<(), Failed>(())
/// ```
#[derive(Clone, Debug)]
#[must_use = "a specification does nothing until you call `verify`"]
pub struct Specification<T: ResourceType> {
    resource_type: T,
    deployed: Option<T>,
    modes: Vec<IntendedMode<T::Level>>,
    budget: Budget,
}

#[derive(Clone, Debug)]
struct IntendedMode<L> {
    name: String,
    level: L,
    access: Access,
    conflicts: Vec<String>,
}

impl<T: ResourceType> Specification<T> {
    /// Creates a specification without modes. Pass an instance with only a few units of credit.
    pub const fn new(resource_type: T) -> Self {
        Self {
            resource_type,
            deployed: None,
            modes: Vec::new(),
            budget: Budget::Quick,
        }
    }

    /// Creates the specification of a type from [`lock_type!`](crate::lock_type).
    pub fn of_table(lock_type: T) -> Self
    where
        T: ConflictTable,
    {
        let intended = |&mode: &T::Mode| {
            let conflicts = T::MODES.iter().filter(|&&other| T::conflict(mode, other));
            IntendedMode {
                name: format!("{mode:?}"),
                level: mode.into(),
                access: if T::is_read_only(mode) {
                    Access::Share
                } else {
                    Access::Exclusive
                },
                conflicts: conflicts.map(|other| format!("{other:?}")).collect(),
            }
        };
        Self {
            modes: T::MODES.iter().map(intended).collect(),
            ..Self::new(lock_type)
        }
    }

    /// Adds a mode that identities with read-only permission may use. The mode requests `level`,
    /// and conflicts with exactly the modes named in `conflicts`.
    pub fn read(self, name: &str, level: T::Level, conflicts: &[&str]) -> Self {
        self.mode(name, level, Access::Share, conflicts)
    }

    /// Adds a mode that needs write permission. See [`read`](Self::read).
    pub fn write(self, name: &str, level: T::Level, conflicts: &[&str]) -> Self {
        self.mode(name, level, Access::Exclusive, conflicts)
    }

    fn mode(mut self, name: &str, level: T::Level, access: Access, conflicts: &[&str]) -> Self {
        self.modes.push(IntendedMode {
            name: name.into(),
            level,
            access,
            conflicts: conflicts.iter().map(|&other| other.into()).collect(),
        });
        self
    }

    /// Also tests the laws on the instance that you use in production. Its larger capital can
    /// reveal overflows and truncated encodings.
    ///
    /// Consumable credit must also suffice for the [epochs](ResourceType::opening) of real servers.
    pub fn deployed_as(mut self, resource_type: T) -> Self {
        self.deployed = Some(resource_type);
        self
    }

    /// Sets the budget. Defaults to [`Budget::Quick`].
    pub const fn with_budget(mut self, budget: Budget) -> Self {
        self.budget = budget;
        self
    }

    /// Compares the type with this specification, and runs all the checks of
    /// [`verify`](super::verify) on its modes.
    ///
    /// # Errors
    ///
    /// Returns the first failure.
    pub fn verify(&self) -> Result<Verified, Failed> {
        if !(1..=MODES_MAX).contains(&self.modes.len()) {
            return Err(Failed::Samples(format!("specify 1 to {MODES_MAX} modes")));
        }
        let mut checked = self.check_laws(&self.resource_type)?;
        if let Some(deployed) = &self.deployed {
            let coverage = self.check_laws(deployed)?.coverage;
            checked.coverage = checked.coverage.and_deployed(coverage);
            if T::LENDING == Lending::Consumable {
                self.check_real_epochs(&deployed.capital(&any_key()))
                    .map_err(|problem| {
                        Failed::Specification(format!("{problem}\n{EPOCH_ADVICE}"))
                    })?;
            }
        }
        let capital = self.resource_type.capital(&any_key());
        for mode in &self.modes {
            self.check_mode(mode, &capital)
                .map_err(Failed::Specification)?;
        }
        let levels = self
            .modes
            .iter()
            .map(|mode| &mode.level)
            .filter(|level| !level.is_zero());
        let asks: Vec<_> = levels.map(|level| Ask::of::<T>(level, &capital)).collect();
        check_protocol(&self.resource_type, &asks, self.budget, checked)
    }

    fn check_laws(&self, instance: &T) -> Result<CheckedLaws, Failed> {
        let capital = instance.capital(&any_key());
        let asks = self.modes.iter().map(|mode| mode.level.draw(&capital));
        let samples =
            Samples::new(asks.filter(|ask| Opaque::of(ask) != Opaque::of(&T::Credit::empty())));
        check_laws(instance, &samples.with_budget(self.budget))
    }

    /// Checks that each epoch of a real server has its own credit, and enough for each mode.
    fn check_real_epochs(&self, capital: &T::Credit) -> Result<(), String> {
        let mut unused = capital.clone();
        for epoch in real_epochs() {
            let opening = without_panic(|| Ok(T::opening(capital, epoch)))
                .map_err(|_| format!("`opening` panics in epoch {epoch}"))?;
            let found = format!("epoch {epoch} opens with {opening:?}");

            if !unused.covers(&opening) {
                return Err(format!(
                    "{found}, which exceeds the capital or repeats earlier credit"
                ));
            }
            let mut modes = self.modes.iter();
            if let Some(mode) = modes.find(|mode| mode.level.draw_all(&opening).is_none()) {
                return Err(format!("{found}, which is too little for `{}`", mode.name));
            }
            unused = unused.less(&opening);
        }
        Ok(())
    }

    /// Checks one row of the table.
    fn check_mode(&self, mode: &IntendedMode<T::Level>, capital: &T::Credit) -> Result<(), String> {
        let IntendedMode {
            name,
            level,
            access,
            conflicts,
        } = mode;
        let is_unknown = |name: &&String| self.modes.iter().all(|mode| mode.name != **name);
        if let Some(unknown) = conflicts.iter().find(is_unknown) {
            return Err(format!(
                "`{name}` conflicts with `{unknown}`, which is not a mode"
            ));
        }
        let Some(held) = level.draw_all(capital) else {
            return Err(format!(
                "`{name}` requests more than the capital, {capital:?}"
            ));
        };
        for other in &self.modes {
            let is_excluded = other.level.draw_all(&capital.less(&held)).is_none()
                || T::classes_of(level).conflicts(T::classes_of(&other.level));
            if is_excluded != conflicts.contains(&other.name) {
                let problem = if is_excluded {
                    "should be compatible, but exclude each other"
                } else {
                    "should conflict, but can be held together"
                };
                return Err(format!(
                    "`{name}` and `{}` {problem}\ncheck the amounts that they request: {level:?} \
                     and {:?}, of {capital:?}",
                    other.name, other.level
                ));
            }
        }
        if T::access(level, capital) != *access {
            return Err(format!(
                "the access of `{name}` should be `{access:?}`\ncheck `ResourceType::access`"
            ));
        }
        Ok(())
    }
}
