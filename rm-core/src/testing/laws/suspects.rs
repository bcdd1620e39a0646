//! The methods to inspect when a law is broken.
//!
//! Laws are tested from the most basic operations upward. The likely cause of a failure is
//! therefore the least basic operation in the law, because the others have passed their own laws.

/// Terms that occur in laws, with the methods that they stand for. The least basic term is first.
const TERMS: &[(&str, &str)] = &[
    ("`classified_credit`", "`ResourceType::classified_credit`"),
    (
        "in_class",
        "`ResourceType::in_class` and `ResourceType::class_of`",
    ),
    ("equality", "`PartialEq`, which is best derived"),
    ("is exact", "`Credit::join` and `Credit::less`"),
    ("mode_name", "`ResourceType::mode_name`"),
    ("access is", "`ResourceType::access`"),
    ("written_with", "`ResourceType::written_with`"),
    ("capital is always", "`ResourceType::capital`"),
    ("may_advance_fence", "`ResourceType::may_advance_fence`"),
    ("advances_fence", "`ResourceType::advances_fence`"),
    (
        "shared credit",
        "`ResourceType::shared` and `ResourceType::exclusive`",
    ),
    ("an epoch", "`ResourceType::opening`"),
    (
        "a - a is empty",
        "`Credit::decode` if the value is invalid, otherwise `Credit::less` and `Credit::covers`",
    ),
    ("decode(encode", "`Credit::encode` and `Credit::decode`"),
    ("decode", "`Credit::decode`"),
    ("encode", "`Credit::encode`"),
    ("read", "`Level::read` and `Level::write`"),
    ("draw", "`Level::draw` and `Level::draw_all`"),
    ("reaches", "`Level`"),
    ("at_least", "`Level`"),
    ("beyond", "`Level`"),
    ("plus", "`Level`"),
    ("only where", "`Level`"),
    ("of(", "`Level`"),
    ("zero", "`Level`"),
    ("slice", "`Credit::slice`"),
    ("conflicts", "`Credit::conflicts`"),
    ("restrict", "`Credit::restrict`"),
    ("raise", "`Credit::raise`"),
    ("sup(a, b) ==", "`Credit::sup` and `Credit::less`"),
    ("sup", "`Credit::sup`"),
    ("+ meet", "`Credit::less` and `Credit::meet`"),
    ("meet", "`Credit::meet`"),
    (" - ", "`Credit::less` and `Credit::covers`"),
    ("is empty", "`Credit::is_empty`"),
    ("<= a + b", "`Credit::join` and `Credit::covers`"),
    (" + ", "`Credit::join`"),
    (" <= ", "`Credit::covers`"),
];

/// Returns the names of the methods that most likely break `law`.
pub(super) fn of(law: &str) -> &'static str {
    let found = TERMS.iter().find(|(term, _)| law.contains(term));
    found.map_or("the methods that the law uses", |(_, methods)| methods)
}
