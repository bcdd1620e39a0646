//! The syntax of credit amounts in scripts: type-specific words, and their sums and differences.
//!
//! ```text
//! amount = term { ("+" | "-") term }
//! term   = "all" | "nothing" | [count] word | word argument
//! ```

use core::fmt;

use super::tokens::{Reading, Tokens, is_name, list};
use super::{Mistake, Script};
use crate::credit::{Credit, Level as _};
use crate::resource::ResourceType;
use crate::testing::any_key;

/// The meaning of a word that denotes credit in a script.
enum CreditWord<C> {
    /// A fixed amount of credit. A count before the word multiplies the amount, as in `3 read`.
    Amount(C),
    /// An amount that is parsed from the next token.
    Argument {
        example: &'static str,
        read: fn(&str) -> Option<C>,
    },
}

/// The vocabulary that scripts use for the credit of one resource type.
///
/// For every type, `all` is the resource's total credit and `nothing` is the empty credit. Define
/// further words with [`word`](Self::word) or [`word_with`](Self::word_with). See the module
/// documentation for an example.
pub struct Language<T: ResourceType> {
    resource_type: T,
    words: Vec<(&'static str, CreditWord<T::Credit>)>,
    /// Words for requests that do not name a fixed amount of credit, such as `any 3`. Each entry
    /// has the word, an example argument and the argument's parser.
    levels: Vec<LevelWord<T::Level>>,
}

type LevelWord<L> = (&'static str, &'static str, fn(&str) -> Option<L>);

impl<T: ResourceType> fmt::Debug for Language<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let levels = self.levels.iter().map(|(name, ..)| name);
        let words: Vec<_> = self
            .words
            .iter()
            .map(|(name, _)| name)
            .chain(levels)
            .collect();
        f.debug_struct("Language")
            .field("resource_type", &self.resource_type)
            .field("words", &words)
            .finish()
    }
}

impl<T: ResourceType> Language<T> {
    /// Creates a language with only the words `all` and `nothing`.
    #[must_use]
    pub const fn of(resource_type: T) -> Self {
        Self {
            resource_type,
            words: Vec::new(),
            levels: Vec::new(),
        }
    }

    /// Defines a word for a fixed amount of credit. Scripts can use it alone (`read`) or with a
    /// count (`3 read`).
    ///
    /// # Panics
    ///
    /// Panics if `name` is not a valid name, is a keyword, or is already defined.
    #[must_use]
    pub fn word(self, name: &'static str, credit: T::Credit) -> Self {
        self.with(name, CreditWord::Amount(credit))
    }

    /// Defines a word that takes one argument, such as `units 3`.
    ///
    /// `read` parses the argument into credit, and returns `None` if the argument is invalid.
    /// `example` is a valid argument to show in error messages.
    ///
    /// # Panics
    ///
    /// Panics if `name` is not a valid name, is a keyword, or is already defined.
    #[must_use]
    pub fn word_with(
        self,
        name: &'static str,
        example: &'static str,
        read: fn(&str) -> Option<T::Credit>,
    ) -> Self {
        self.with(name, CreditWord::Argument { example, read })
    }

    /// Defines a word for a request that does not name a fixed amount of credit, such as `any 3`.
    /// The arguments are the same as for [`word_with`](Self::word_with).
    ///
    /// # Panics
    ///
    /// Panics if `name` is not a valid name, is a keyword, or is already defined.
    #[must_use]
    pub fn level_with(
        mut self,
        name: &'static str,
        example: &'static str,
        read: fn(&str) -> Option<T::Level>,
    ) -> Self {
        self.check_unused(name);
        self.levels.push((name, example, read));
        self
    }

    fn with(mut self, name: &'static str, meaning: CreditWord<T::Credit>) -> Self {
        self.check_unused(name);
        self.words.push((name, meaning));
        self
    }

    fn check_unused(&self, name: &str) {
        assert!(
            is_name(name),
            "{name:?} is not a valid name, or is a reserved keyword"
        );
        let levels = self.levels.iter().map(|(known, ..)| *known);
        let mut known = self.words.iter().map(|(known, _)| *known).chain(levels);
        assert!(
            known.all(|known| known != name),
            "{name:?} is already defined"
        );
    }

    /// Parses a script.
    ///
    /// # Errors
    ///
    /// Returns the first line that cannot be parsed, with the reason. No input causes a panic.
    pub fn parse(&self, text: &str) -> Result<Script<T>, Mistake> {
        super::parse::parse(self, text)
    }

    /// Parses and runs a script.
    ///
    /// # Panics
    ///
    /// Panics if the script cannot be parsed or an expectation fails. The message includes the
    /// script, the line and the actual state.
    #[track_caller]
    pub fn play(&self, text: &str) {
        let script = match self.parse(text) {
            Ok(script) => script,
            Err(mistake) => panic!("{mistake}"),
        };
        if let Err(failure) = script.run() {
            panic!("{failure}");
        }
    }

    pub(super) const fn resource_type(&self) -> &T {
        &self.resource_type
    }

    /// Parses what a request asks for, which is either an amount of credit or a word such as
    /// `any 3`.
    pub(super) fn ask(&self, tokens: &mut Tokens<'_>) -> Reading<T::Level> {
        let named = |name| self.levels.iter().find(|(known, ..)| Some(*known) == name);
        let Some((name, example, read)) = named(tokens.peek()) else {
            return self.amount(tokens).map(|credit| T::Level::of(&credit));
        };
        tokens.next();
        argument(name, example, *read, tokens)
    }

    /// Parses an amount.
    pub(super) fn amount(&self, tokens: &mut Tokens<'_>) -> Reading<T::Credit> {
        let mut total = self.term(tokens)?;
        loop {
            if tokens.take("+") {
                let more = self.term(tokens)?;
                total = total
                    .join(&more)
                    .ok_or("the sum is not a valid amount of credit")?;
            } else if tokens.take("-") {
                let less = self.term(tokens)?;
                if !total.covers(&less) {
                    return Err(format!("cannot subtract {less:?} from {total:?}"));
                }
                total = total.less(&less);
            } else {
                return Ok(total);
            }
        }
    }

    fn term(&self, tokens: &mut Tokens<'_>) -> Reading<T::Credit> {
        if tokens.take("nothing") {
            return Ok(T::Credit::empty());
        }
        if tokens.take("all") {
            return Ok(self.resource_type.capital(&any_key()));
        }
        let is_count = tokens
            .peek()
            .is_some_and(|t| t.starts_with(|c: char| c.is_ascii_digit()));
        let count = if is_count {
            Some(tokens.number()?)
        } else {
            None
        };
        let named = |name| self.words.iter().find(|(known, _)| Some(*known) == name);
        let Some((name, meaning)) = named(tokens.peek()) else {
            let known = self.words.iter().map(|(name, _)| *name);
            let known = list(known.chain(["all", "nothing"]));
            return Err(format!(
                "an amount is expected {}: the known names are {known}",
                tokens.place()
            ));
        };
        tokens.next();
        match (meaning, count) {
            (CreditWord::Amount(credit), count) => {
                times(credit, count.unwrap_or(1)).ok_or_else(|| {
                    format!("this multiple of `{name}` is not a valid amount of credit")
                })
            }
            (CreditWord::Argument { example, .. }, Some(_)) => Err(format!(
                "`{name}` takes no count; write it like `{name} {example}`"
            )),
            (CreditWord::Argument { example, read }, None) => {
                argument(name, example, *read, tokens)
            }
        }
    }
}

/// Parses the argument of a word.
fn argument<V>(
    name: &str,
    example: &str,
    read: fn(&str) -> Option<V>,
    tokens: &mut Tokens<'_>,
) -> Reading<V> {
    let value = tokens.peek().and_then(read).ok_or_else(|| {
        let place = tokens.place();
        format!("`{name}` takes something like `{name} {example}`, {place}")
    })?;
    tokens.next();
    Ok(value)
}

/// Returns `credit` multiplied by `count`, or `None` if the sum is not a valid credit.
fn times<C: Credit>(credit: &C, mut count: u64) -> Option<C> {
    let (mut total, mut power) = (C::empty(), credit.clone());
    while count > 0 {
        if count % 2 == 1 {
            total = total.join(&power)?;
        }
        count /= 2;
        if count > 0 {
            power = power.join(&power)?;
        }
    }
    Some(total)
}
