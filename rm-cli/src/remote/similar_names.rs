//! Suggestions for a lock name that no server knows.

use rm_core::id::ResourceKey;

use super::pages::Pages;
use super::servers::Servers;
use crate::io::exit::Failure;
use crate::io::output::{Output, readable};

/// Prints a suggestion for a similar name. Call this if no resource is named `name`.
pub(crate) async fn notice_similar(servers: &mut Servers, name: &ResourceKey, output: Output) {
    // Omit the suggestion on errors, because the main query has already succeeded.
    if let Ok(Some(similar)) = similar(servers, name).await {
        output.notice(&format!("did you mean {similar}?"));
    }
}

/// Returns the name in use that is most similar to `name`, if any is similar enough.
async fn similar(servers: &mut Servers, name: &ResourceKey) -> Result<Option<String>, Failure> {
    let wanted = readable(name.as_bytes());
    let most = (wanted.chars().count() / 4).clamp(1, 4);
    // Servers list names by prefix, so a typo in the first byte gets no suggestion.
    let prefix = name.as_bytes()[..1].to_vec();
    let mut best: Option<(usize, String)> = None;
    for server in servers.each() {
        let page = Pages::new(prefix.clone()).next(&mut server.asked).await?;
        for summary in page.unwrap_or_default() {
            let other = readable(summary.key.as_bytes());
            let distance = strsim::damerau_levenshtein(&wanted, &other);
            if (1..=most).contains(&distance) && best.as_ref().is_none_or(|best| distance < best.0)
            {
                best = Some((distance, other));
            }
        }
    }
    Ok(best.map(|(_, name)| name))
}
