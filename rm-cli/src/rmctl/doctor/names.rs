//! Finds names that are used as several resources: a semaphore with two limits, or a lock with two
//! types. The servers list only the resources that the caller may inspect.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rm_core::id::{ResourceKey, TypeId};
use rm_core::inspect::{EntryKind, Summary};
use rm_core::modes::TypeDescription;
use rm_core::resource::{FIRST_CUSTOM_ID, ResourceType as _};
use rm_dlm::DlmType;
use rm_rwlock::RwLockType;
use rm_types::{ByteRangeType, SemaphoreType};

use super::finding::{Check, Finding};
use crate::io::exit::Failure;
use crate::io::output::{Output, join, readable};
use crate::remote::pages::Pages;
use crate::remote::servers::Servers;

const CHECK: &str = "names";
/// The built-in lock types that a program could mistake for each other.
const LOCK_TYPES: [TypeId; 3] = [RwLockType::ID, ByteRangeType::ID, DlmType::ID];
/// Maximum number of pages to list, for each type and server.
const PAGES_MAX: usize = 16;
/// Maximum number of resources whose holders are queried in each of the two checks.
const QUERIES_MAX: usize = 256;
/// Time limit for both checks together.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Returns a warning for each such name. Other checks report the servers that do not answer.
pub(super) async fn check(endpoints: &[String], types: &[TypeDescription]) -> Vec<Finding> {
    let Ok(servers) = Servers::open(endpoints, Output::QUIET).await else {
        return Vec::new();
    };
    let mut search = NameSearch {
        servers,
        findings: Vec::new(),
        is_cut: false,
    };
    let has_table =
        |kind: &&TypeDescription| kind.id >= FIRST_CUSTOM_ID && !kind.table.0.is_empty();
    let mut locks = LOCK_TYPES.to_vec();
    locks.extend(types.iter().filter(has_table).map(|custom| custom.id));

    let searched = tokio::time::timeout(TIMEOUT, search.run(&locks)).await;
    if searched.is_err() || search.is_cut {
        let text = "only some of the names were checked for conflicting limits and types";
        search.findings.push(Check::new(CHECK, "all").ok(text));
    }
    search.servers.close().await;
    search.findings
}

struct NameSearch {
    servers: Servers,
    findings: Vec<Finding>,
    /// Whether a limit has ended part of the search.
    is_cut: bool,
}

impl NameSearch {
    async fn run(&mut self, lock_types: &[TypeId]) -> Result<(), Failure> {
        for (name, used) in self.used_twice(&[SemaphoreType::ID]).await? {
            let limits = used.iter().filter_map(|it| SemaphoreType::split(&it.key));
            let limits: BTreeSet<_> = limits.map(|(_, limit)| limit).collect();
            let text = format!(
                "clients use the semaphore '{name}' with the limits {}: one limit waits until the \
                 other is idle",
                join(limits, " and ")
            );
            self.warn(text, "use one limit for each name");
        }
        for (name, held) in self.used_twice(lock_types).await? {
            let text = format!(
                "'{name}' is held as locks of the types {}, which do not exclude each other",
                join(held.iter().map(|lock| &lock.type_name), " and ")
            );
            self.warn(text, "if the locks protect the same data, use one type");
        }
        Ok(())
    }

    fn warn(&mut self, text: String, remedy: &str) {
        let advice = format!("{remedy}; run 'rmctl show' with the name to see the holders");
        let finding = Check::new(CHECK, "all").warn(text, &advice);
        self.findings.push(finding);
    }

    /// Returns each name under which several resources of `types` have holders, and those resources.
    /// A semaphore also counts if it has waiters.
    async fn used_twice(
        &mut self,
        types: &[TypeId],
    ) -> Result<Vec<(String, Vec<Summary>)>, Failure> {
        let mut by_name = BTreeMap::<Vec<u8>, BTreeMap<(TypeId, ResourceKey), Summary>>::new();
        for &type_id in types {
            for one in self.in_use(type_id).await? {
                let split = SemaphoreType::split(&one.key).filter(|_| type_id == SemaphoreType::ID);
                let name = split.map_or(one.key.as_bytes(), |(name, _)| name);
                let group = by_name.entry(name.to_vec()).or_default();
                group.insert((type_id, one.key.clone()), one);
            }
        }
        let (mut found, mut queries) = (Vec::new(), 0);
        for (name, group) in by_name.into_iter().filter(|(_, group)| group.len() > 1) {
            self.is_cut |= queries + group.len() > QUERIES_MAX;
            let mut held = Vec::new();
            for one in group.into_values().take(QUERIES_MAX - queries) {
                queries += 1;
                let view = self.servers.show(one.type_id, &one.key).await?;
                let mut entries = view.iter().flat_map(|view| &view.entries);
                if has_waiting_limit(&one) || entries.any(|it| it.kind == EntryKind::Holds) {
                    held.push(one);
                }
            }
            if held.len() > 1 {
                found.push((readable(&name), held));
            }
        }
        Ok(found)
    }

    /// Lists the resources of one type that are held or lent, and the semaphores with waiters.
    async fn in_use(&mut self, type_id: TypeId) -> Result<Vec<Summary>, Failure> {
        let mut found = Vec::new();
        'servers: for server in self.servers.each() {
            let mut pages = Pages::from_type(type_id, Vec::new());
            for _ in 0..PAGES_MAX {
                let Some(mut page) = pages.next(&mut server.asked).await? else {
                    continue 'servers;
                };
                let is_past = page.last().is_some_and(|last| last.type_id != type_id);
                let is_used =
                    |it: &Summary| it.holds > 0 || it.debtors > 0 || has_waiting_limit(it);
                page.retain(|it| it.type_id == type_id && is_used(it));
                found.append(&mut page);
                if is_past {
                    continue 'servers;
                }
            }
            self.is_cut = true;
        }
        Ok(found)
    }
}

fn has_waiting_limit(resource: &Summary) -> bool {
    resource.type_id == SemaphoreType::ID && resource.waiting > 0
}
