//! Bounded summaries of the resource names that a borrower may have credit for.
//!
//! A summary consists of exact names and prefixes. When a summary is full, the patterns that share
//! a prefix merge into that prefix. The empty prefix covers every name.
//!
//! **Invariant.** A merge only adds names. The choice of the prefix therefore affects how many
//! resources a failover withholds, but never safety.

use core::fmt;
use std::sync::Arc;

use rm_process::escape_name;

use crate::id::ResourceKey;

/// Maximum number of patterns in a summary that is sent to another member.
pub const PATTERNS_MAX: usize = 32;

/// The number of names that a prefix counts as in a merge. Several sibling prefixes, such as the
/// minutes of a timestamp, thus merge into their parent instead of accumulating.
const PREFIX_WEIGHT: usize = PATTERNS_MAX / 4;

/// An exact resource name, or all names with a common prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "the wire format encodes it")]
pub enum SummaryPattern {
    /// One name.
    Name(Arc<[u8]>),
    /// All names that start with these bytes.
    Prefix(Arc<[u8]>),
}

impl SummaryPattern {
    fn bytes(&self) -> &[u8] {
        let (Self::Name(bytes) | Self::Prefix(bytes)) = self;
        bytes
    }

    /// Returns the sort key. A prefix sorts directly before the patterns that it includes.
    fn position(&self) -> (&[u8], bool) {
        (self.bytes(), matches!(self, Self::Name(_)))
    }

    fn includes(&self, (bytes, is_name): (&[u8], bool)) -> bool {
        match self {
            Self::Name(name) => is_name && **name == *bytes,
            Self::Prefix(prefix) => bytes.starts_with(prefix),
        }
    }

    const fn weight(&self) -> usize {
        match self {
            Self::Name(_) => 1,
            Self::Prefix(_) => PREFIX_WEIGHT,
        }
    }
}

/// A set of resource names, regardless of their types. The default summary is empty, and clones are
/// cheap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NameSummary {
    /// The sorted patterns. No pattern includes another.
    patterns: Arc<[SummaryPattern]>,
}

impl NameSummary {
    /// Returns the summary that covers every name.
    #[must_use]
    pub fn everything() -> Self {
        Self::from_iter([SummaryPattern::Prefix(Arc::default())])
    }

    /// Returns the patterns in sorted order.
    #[must_use]
    pub fn patterns(&self) -> &[SummaryPattern] {
        &self.patterns
    }

    /// Returns `true` if the summary covers every name.
    #[must_use]
    pub fn is_everything(&self) -> bool {
        self.has((b"", false))
    }

    /// Returns the exact union of `summaries`, which may exceed [`PATTERNS_MAX`].
    pub fn union<'a>(summaries: impl IntoIterator<Item = &'a Self>) -> Self {
        let patterns = summaries.into_iter().flat_map(Self::patterns);
        patterns.cloned().collect()
    }

    /// Returns the names that both summaries cover. The result may exceed [`PATTERNS_MAX`].
    pub(crate) fn intersection(&self, other: &Self) -> Self {
        // Two patterns overlap only if one of them includes the other.
        let own = self.included_in(other);
        own.chain(other.included_in(self)).cloned().collect()
    }

    /// Returns the patterns of this summary that `other` includes.
    fn included_in(&self, other: &Self) -> impl Iterator<Item = &SummaryPattern> {
        let patterns = self.patterns.iter();
        patterns.filter(|pattern| other.has(pattern.position()))
    }

    /// Returns a summary that includes this one and has at most [`PATTERNS_MAX`] patterns.
    pub fn bounded(self) -> Self {
        if self.patterns.len() <= PATTERNS_MAX {
            return self;
        }
        let mut bounded = Self::default();
        for pattern in self.patterns() {
            if !bounded.has(pattern.position()) {
                bounded.add(pattern.clone());
            }
        }
        bounded
    }

    /// Returns `true` if the summary covers no name.
    pub fn is_empty(&self) -> bool {
        self.patterns.is_empty()
    }

    /// Returns `true` if the summary covers the name `key`.
    #[must_use]
    pub fn covers(&self, key: &ResourceKey) -> bool {
        self.has((key.as_bytes(), true))
    }

    /// Returns `true` if this summary covers every name that `other` covers.
    pub(crate) fn includes(&self, other: &Self) -> bool {
        let mut patterns = other.patterns.iter();
        patterns.all(|pattern| self.has(pattern.position()))
    }

    /// Returns the patterns whose union with `former` is this summary. Returns `None` if this
    /// summary does not include `former`.
    pub(crate) fn added_to(&self, former: &Self) -> Option<Self> {
        let patterns = self.patterns.iter();
        let added = patterns.filter(|pattern| !former.has(pattern.position()));
        self.includes(former).then(|| added.cloned().collect())
    }

    /// Makes a bounded summary cover `key`.
    pub fn insert(&mut self, key: &ResourceKey) {
        if !self.covers(key) {
            self.add(SummaryPattern::Name(key.as_bytes().into()));
        }
    }

    /// Returns the approximate encoded size in bytes.
    pub(crate) fn encoded_bytes(&self) -> usize {
        let patterns = self.patterns.iter();
        patterns.map(|pattern| 4 + pattern.bytes().len()).sum()
    }

    fn has(&self, position: (&[u8], bool)) -> bool {
        // Only the last pattern up to `position` can include it, because no two patterns overlap.
        let end = (self.patterns).partition_point(|pattern| pattern.position() <= position);
        let candidate = self.patterns[..end].last();
        candidate.is_some_and(|pattern| pattern.includes(position))
    }

    fn add(&mut self, pattern: SummaryPattern) {
        *self = self.patterns.iter().cloned().chain([pattern]).collect();
        if self.patterns.len() > PATTERNS_MAX {
            self.add(SummaryPattern::Prefix(self.prefix_to_merge().into()));
        }
    }

    /// Chooses a prefix that at least two patterns share.
    fn prefix_to_merge(&self) -> &[u8] {
        // Weigh each shared prefix by the patterns that it would replace.
        let mut candidates = Vec::new();
        for (index, pair) in self.patterns.windows(2).enumerate() {
            let prefixes = word_prefixes(pair[0].bytes());
            for prefix in prefixes.take_while(|prefix| pair[1].bytes().starts_with(prefix)) {
                let rest = self.patterns[index..].iter();
                let replaced = rest.take_while(|pattern| pattern.bytes().starts_with(prefix));
                candidates.push((prefix, replaced.map(SummaryPattern::weight).sum::<usize>()));
            }
        }

        // The heaviest prefix is often too broad, such as `app/` for many names under
        // `app/volumes/` and a few under `app/users/`. Take the longest one that replaces most.
        let weights = candidates.iter().map(|&(_, weight)| weight);
        let heaviest = weights.max().unwrap_or(0);
        candidates.retain(|&(_, weight)| 2 * weight > heaviest);
        let prefixes = candidates.into_iter().map(|(prefix, _)| prefix);
        prefixes.max_by_key(|prefix| prefix.len()).unwrap_or(b"")
    }
}

/// Returns the first character of `name` and each prefix that ends between words, shortest first.
///
/// A prefix that ends within a number, such as `volumes/00001`, would not cover the next numbers.
fn word_prefixes(name: &[u8]) -> impl Iterator<Item = &[u8]> {
    let text = name.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    let first_end = text.chars().next().map_or(1, char::len_utf8);
    let class = |byte: u8| {
        (
            byte.is_ascii(),
            byte.is_ascii_digit(),
            byte.is_ascii_punctuation(),
        )
    };
    let is_boundary = move |end: usize| {
        end == first_end || end == name.len() || class(name[end - 1]) != class(name[end])
    };
    let ends = (1..=name.len()).filter(move |&end| is_boundary(end));
    ends.map(move |end| &name[..end])
}

impl FromIterator<SummaryPattern> for NameSummary {
    fn from_iter<I: IntoIterator<Item = SummaryPattern>>(patterns: I) -> Self {
        let mut patterns: Vec<_> = patterns.into_iter().collect();
        patterns.sort_unstable_by(|one, other| one.position().cmp(&other.position()));
        patterns.dedup_by(|later, earlier| earlier.includes(later.position()));
        Self {
            patterns: patterns.into(),
        }
    }
}

impl fmt::Display for NameSummary {
    /// Lists the patterns, with `*` after each prefix.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, pattern) in self.patterns.iter().enumerate() {
            let separator = if index == 0 { "" } else { ", " };
            let text = escape_name(pattern.bytes());
            let wildcard = match pattern {
                SummaryPattern::Name(_) => "",
                SummaryPattern::Prefix(_) => "*",
            };
            write!(f, "{separator}{text}{wildcard}")?;
        }
        Ok(())
    }
}

#[cfg(all(test, feature = "testing"))]
mod tests {
    use super::*;
    use crate::testing::random::Random;
    use crate::testing::simulate::seeds;

    fn key(name: &str) -> ResourceKey {
        ResourceKey::new(name.as_bytes()).unwrap()
    }

    /// Returns the summary of `names`, and the number of names that widened it.
    fn summarize(names: impl IntoIterator<Item = String>) -> (NameSummary, usize) {
        let (mut summary, mut widenings) = (NameSummary::default(), 0);
        for name in names {
            widenings += usize::from(!summary.covers(&key(&name)));
            summary.insert(&key(&name));
        }
        (summary, widenings)
    }

    #[test]
    fn few_names_stay_exact() {
        let (summary, _) = summarize(["jobs/10", "jobs/1"].map(String::from));
        assert_eq!(summary.to_string(), "jobs/1, jobs/10");
        assert!(!summary.covers(&key("jobs/100")) && !summary.covers(&key("jobs/")));
    }

    #[test]
    fn many_names_merge_into_their_directory_after_few_widenings() {
        let formats: [fn(u64) -> String; 4] = [
            |number| format!("volumes/{number}"),
            |number| format!("volumes/{number:08}"),
            |number| format!("volumes/{:x}", number.wrapping_mul(0x9E37_79B9_7F4A_7C15)),
            |number| format!("volumes/{}:{}-x", number / 100, number % 100),
        ];
        for format in formats {
            let (summary, widenings) = summarize((0..100_000).map(format));
            assert_eq!(summary.to_string(), "volumes/*");
            assert!(widenings <= 5 * PATTERNS_MAX, "{widenings}: {}", format(1));
        }
    }

    #[test]
    fn merge_keeps_the_names_of_other_directories_exact() {
        let volumes = (0..1_000).map(|number| format!("app/volumes/{number}"));
        let (summary, _) = summarize(["app/users/1".into()].into_iter().chain(volumes));
        assert_eq!(summary.to_string(), "app/users/1, app/volumes/*");
    }

    #[test]
    fn prefixes_do_not_split_characters_or_scripts() {
        for word in ["ab", "é"] {
            let (summary, _) = summarize(('一'..).take(100).map(|last| format!("{word}{last}")));
            assert_eq!(summary.to_string(), format!("{word}*"));
        }
    }

    #[test]
    fn unrelated_names_merge_into_everything() {
        let (summary, _) = summarize(('0'..='z').map(|first| format!("{first}name")));
        assert!(summary.is_everything());
    }

    #[test]
    fn intersection_keeps_the_narrower_of_two_patterns() {
        let prefix = |text: &str| SummaryPattern::Prefix(text.as_bytes().into());
        let name = |text: &str| SummaryPattern::Name(text.as_bytes().into());
        let one = NameSummary::from_iter([prefix("a/"), name("b/1"), name("c"), name("d")]);
        let other = NameSummary::from_iter([prefix("a/x/"), prefix("b/"), name("c"), name("e")]);
        assert_eq!(one.intersection(&other).to_string(), "a/x/*, b/1, c");
    }

    #[test]
    fn bounded_summaries_cover_all_their_names() {
        for seed in seeds(50) {
            let mut random = Random::new(seed);
            let mut name = || -> String {
                let length = 1 + random.below(6);
                let letters = (0..length).map(|_| ['a', 'b', 'c', '1', '/'][random.index(5)]);
                letters.collect()
            };
            let names: Vec<_> = (0..120).map(|_| name()).collect();
            let parts: Vec<_> = names.chunks(40).map(<[_]>::to_vec).map(summarize).collect();
            let whole = NameSummary::union(parts.iter().map(|(part, _)| part)).bounded();

            assert!(whole.patterns().len() <= PATTERNS_MAX, "seed {seed}");
            let missing = names.iter().find(|name| !whole.covers(&key(name)));
            assert_eq!(missing, None, "seed {seed}");
        }
    }
}
