//! Asks a server for its resource types.

use rm_core::modes::TypeDescription;
use rm_node::internal::OperatorExt as _;

use super::contact;
use super::endpoints::addresses;
use super::servers::Servers;
use crate::io::exit::{Exit, Failure};
use crate::io::output::escape_text;

/// Returns the address and the types of the first of `endpoints` that responds.
pub(crate) async fn list(endpoints: &[String]) -> Result<(String, Vec<TypeDescription>), Failure> {
    let (address, mut operator) = contact::open_first(&addresses(endpoints)?).await?;
    let types = operator.types().await;
    operator.close().await;
    let types = types?.ok_or_else(|| too_old(&address))?;
    Ok((address, types))
}

fn too_old(address: &str) -> Failure {
    Failure::new(Exit::PROTOCOL, "the server is too old to list its types")
        .hint(format!("upgrade rmd at {address}"))
}

/// Fails unless each of `servers` has the type `expected`, which a relay may have described.
pub(crate) async fn require_same(
    servers: &mut Servers,
    expected: &TypeDescription,
) -> Result<(), Failure> {
    for server in servers.each() {
        let Some(operator) = server.asked.operator() else {
            continue;
        };
        let types = operator.types().await?;
        let types = types.ok_or_else(|| too_old(operator.address()))?;
        if !types.contains(expected) {
            let error = format!(
                "the type '{}' (ID {}) is missing or different at the server {}",
                escape_text(&expected.name),
                expected.id.0,
                escape_text(&server.name)
            );
            return Err(Failure::new(Exit::PROTOCOL, error)
                .hint("run 'rmctl doctor' to compare the lock types of the servers and agents"));
        }
    }
    Ok(())
}

/// Returns the type whose name or numeric ID is `wanted`.
pub(crate) async fn find(endpoints: &[String], wanted: &str) -> Result<TypeDescription, Failure> {
    let (address, types) = list(endpoints).await?;
    let named = types.iter().find(|it| it.name == wanted);
    let found = named.or_else(|| types.iter().find(|it| wanted.parse() == Ok(it.id.0)));
    found.cloned().ok_or_else(|| {
        let names: Vec<_> = types.iter().map(|it| escape_text(&it.name)).collect();
        let error = format!("{address} has no type '{}'", escape_text(wanted));
        Failure::new(Exit::USAGE, error).hint(format!(
            "its types are {}; declare others with 'rmd --lock-types' on every server and agent",
            names.join(", ")
        ))
    })
}
