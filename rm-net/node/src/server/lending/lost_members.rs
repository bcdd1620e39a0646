//! Remembers the members that have left the cluster without a drain, because a view forgets them.

use rm_core::view::{Member, MemberState, View};

use crate::context::warning_kind::MEMBER_LOST;

/// The names of the lost members that have been neither restarted nor replaced, oldest loss first.
///
/// **Bound.** The list and the view together never exceed the largest view.
#[derive(Debug, Default)]
pub(in crate::server) struct LostMembers(Vec<Vec<u8>>);

impl LostMembers {
    /// Records the change from the view `old` to `new`.
    pub(super) fn on_view(&mut self, old: &View, new: &View) {
        let is_lost = |member: &&Member| member.state == MemberState::Full;
        let lost = missing_from(new, old).filter(is_lost);
        self.0.extend(lost.map(|member| member.name.to_vec()));

        let mut replacements = 0;
        for joined in missing_from(old, new) {
            match self.0.iter().position(|name| **name == *joined.name) {
                Some(index) => drop(self.0.remove(index)),
                None => replacements += 1,
            }
        }
        self.0.drain(..self.0.len().min(replacements));
    }

    /// Returns a warning for each lost member.
    pub(in crate::server) fn warnings(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|name| {
            let name = String::from_utf8_lossy(name);
            format!("{MEMBER_LOST}{name}, which left without a drain")
        })
    }
}

/// Returns the members of `other` whose names `view` does not list.
fn missing_from<'a>(view: &'a View, other: &'a View) -> impl Iterator<Item = &'a Member> {
    let is_missing = |member: &&Member| view.members().iter().all(|it| it.name != member.name);
    other.members().iter().filter(is_missing)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Returns the members that are lost after `views`. A capital letter is a leaving member.
    fn lost_after(views: &[&str]) -> String {
        let member = |letter: char| Member {
            name: letter.to_ascii_lowercase().to_string().into(),
            reg: letter.to_ascii_lowercase().into(),
            address: format!("{letter}:7600"),
            state: match letter.is_uppercase() {
                true => MemberState::Leaving,
                false => MemberState::Full,
            },
            weight: 1,
        };
        let view = |names: &str| {
            let members = names.chars().map(member).collect();
            View::new(12, Duration::from_secs(15), members).unwrap()
        };

        let mut lost = LostMembers::default();
        for pair in views.windows(2) {
            lost.on_view(&view(pair[0]), &view(pair[1]));
        }
        String::from_utf8(lost.0.concat()).unwrap()
    }

    #[test]
    fn member_is_lost_until_it_returns_or_is_replaced() {
        assert_eq!(lost_after(&["abc", "ab", "a"]), "cb");
        assert_eq!(lost_after(&["abc", "ab", "a", "ab"]), "c");
        assert_eq!(lost_after(&["abc", "ab", "abx"]), "");
    }

    #[test]
    fn drained_member_is_not_lost() {
        assert_eq!(lost_after(&["abc", "abC", "ab"]), "");
    }
}
