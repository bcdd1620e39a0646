//! Paged listing of a server's resources, and lookup of a name across all resource types.
//!
//! A server lists resources by type and then by name. A faulty server might never end its list, so
//! an empty page counts as the last page, and a lookup searches at most [`TYPES_MAX`] types.

use rm_core::id::{NAME_BYTES_MAX, ResourceKey, TypeId};
use rm_core::inspect::{Answer, LIST_MAX, Query, Summary};
use rm_core::resource::ResourceType as _;
use rm_node::Client;
use rm_node::error::InspectError;
use rm_types::SemaphoreType;

use super::contact::not_understood;
use crate::io::exit::Failure;

/// Maximum number of resource types to search for a name.
const TYPES_MAX: usize = 256;

/// A connection that can query a server.
pub(crate) trait Inspector {
    /// Sends a query and returns the response.
    async fn ask(&mut self, query: Query) -> Result<Answer, InspectError>;
}

impl Inspector for &Client {
    async fn ask(&mut self, query: Query) -> Result<Answer, InspectError> {
        self.inspect(query).await
    }
}

/// A cursor over the pages of a server's resource list.
#[derive(Debug)]
pub(crate) struct Pages {
    prefix: Vec<u8>,
    after: Option<(TypeId, ResourceKey)>,
    is_done: bool,
}

impl Pages {
    /// Creates a cursor over all resources whose names start with `prefix`.
    pub(crate) const fn new(prefix: Vec<u8>) -> Self {
        Self {
            prefix,
            after: None,
            is_done: false,
        }
    }

    /// Creates a cursor that starts at the first resource of a built-in type.
    pub(crate) fn from_type(type_id: TypeId, prefix: Vec<u8>) -> Self {
        Self {
            // Start after the last possible name of the preceding type.
            after: Some((TypeId(type_id.0 - 1), last_name())),
            ..Self::new(prefix)
        }
    }

    /// Fetches the next page. Returns `None` after the last page.
    pub(crate) async fn next(
        &mut self,
        server: &mut impl Inspector,
    ) -> Result<Option<Vec<Summary>>, Failure> {
        if self.is_done {
            return Ok(None);
        }
        let query = Query::List {
            prefix: self.prefix.clone(),
            after: self.after.take(),
            limit: LIST_MAX,
        };
        let (resources, more) = list(server, query).await?;
        self.after = resources
            .last()
            .map(|last| (last.type_id, last.key.clone()));
        // Stop at an empty page even if `more` is set, or a faulty server could cause an endless
        // loop.
        self.is_done = !more || resources.is_empty();
        Ok(Some(resources))
    }
}

/// Returns the resources of any type that are named `name`, including semaphores with any number of
/// units.
pub(crate) async fn called(
    server: &mut impl Inspector,
    name: &ResourceKey,
) -> Result<Vec<Summary>, Failure> {
    let mut found = Vec::new();
    let mut after = None;
    for _ in 0..TYPES_MAX {
        // A name sorts before any longer name that starts with it, so only the first entry of each
        // type can match.
        let query = Query::List {
            prefix: name.as_bytes().to_vec(),
            after,
            limit: 1,
        };
        let (resources, _) = list(server, query).await?;
        let Some(first) = resources.into_iter().next() else {
            break;
        };
        after = Some((first.type_id, last_name()));
        if first.key == *name {
            found.push(first);
        }
    }
    found.extend(semaphores(server, name).await?);
    Ok(found)
}

/// Returns the semaphores named `name`. Their resource keys have the form `name#units`.
async fn semaphores(
    server: &mut impl Inspector,
    name: &ResourceKey,
) -> Result<Vec<Summary>, Failure> {
    let mut prefix = name.as_bytes().to_vec();
    prefix.push(b'#');
    let mut found = Vec::new();
    if prefix.len() > NAME_BYTES_MAX {
        return Ok(found);
    }
    let units_at = prefix.len();
    let mut pages = Pages::from_type(SemaphoreType::ID, prefix);
    while let Some(page) = pages.next(server).await? {
        let last_type = page.last().map(|last| last.type_id);
        found.extend(page.into_iter().filter(|summary| {
            let units = summary.key.as_bytes().get(units_at..);
            let is_number = units.is_some_and(|units| units.iter().all(u8::is_ascii_digit));
            summary.type_id == SemaphoreType::ID && is_number
        }));
        if last_type.is_none_or(|last_type| last_type > SemaphoreType::ID) {
            break;
        }
    }
    Ok(found)
}

pub(super) async fn list(
    server: &mut impl Inspector,
    query: Query,
) -> Result<(Vec<Summary>, bool), Failure> {
    match server.ask(query).await? {
        Answer::List { resources, more } => Ok((resources, more)),
        _ => Err(not_understood()),
    }
}

/// Returns the name that sorts after all other names.
fn last_name() -> ResourceKey {
    ResourceKey::new(&[0xff; NAME_BYTES_MAX]).expect("the name has exactly the maximum length")
}
