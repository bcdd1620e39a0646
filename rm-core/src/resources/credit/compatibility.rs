//! The amount type for requests that carry a compatibility class, which determines which requests
//! may hold a resource together.

use super::{ClassTag, Classes, CompatibilityClass, Credit, Level, Malformed};

/// An amount of credit with an optional compatibility class. Use it for resource types in which two
/// modes conflict with each other, but each mode is compatible with itself.
///
/// A resource type with compatibility classes uses this struct as its
/// [`Level`](crate::resource::ResourceType::Level), the type of requested amounts. It also
/// implements [`classified_credit`](crate::resource::ResourceType::classified_credit),
/// [`class_of`](crate::resource::ResourceType::class_of) and
/// [`in_class`](crate::resource::ResourceType::in_class). Only [`lock_type!`](crate::lock_type)
/// uses another `K` than the default.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[expect(
    clippy::exhaustive_structs,
    reason = "a plain pair that will not gain fields"
)]
pub struct InClass<C, K = Option<CompatibilityClass>> {
    /// The amount of credit.
    pub amount: C,
    /// The compatibility class. A holder in one class excludes holders in all other classes. `None`
    /// accepts any class.
    pub colour: K,
}

impl<C> InClass<C> {
    /// Creates the amount for a request that needs `amount` in the given compatibility class.
    #[must_use]
    pub const fn new(amount: C, class: CompatibilityClass) -> Self {
        Self::tagged(amount, Some(class))
    }

    /// Creates the amount for a request that needs `amount` in any compatibility class.
    #[must_use]
    pub const fn any(amount: C) -> Self {
        Self::tagged(amount, None)
    }

    /// Returns the compatibility class, or `None` if any class is acceptable.
    #[must_use]
    pub const fn class(&self) -> Option<CompatibilityClass> {
        self.colour
    }
}

#[doc(hidden)]
impl<C, K: ClassTag> InClass<C, K> {
    pub const fn tagged(amount: C, tag: K) -> Self {
        Self {
            amount,
            colour: tag,
        }
    }

    #[inline]
    pub fn classes(&self) -> Classes {
        self.tag().classes()
    }

    const fn tag(&self) -> K {
        self.colour
    }

    const fn with(&self, amount: C) -> Self {
        Self::tagged(amount, self.tag())
    }
}

/// The final byte of an encoded `InClass` that has a compatibility class. The preceding byte is the
/// class.
const HAS_CLASS: u8 = 1;
/// The final byte of an encoded `InClass` whose type has several class groups. The preceding
/// four bytes are the classes.
const HAS_CLASSES: u8 = 2;
/// The final byte of an encoded `InClass` that has no compatibility class.
const PLAIN: u8 = 0;

impl<C: Credit, K: ClassTag> Level<C> for InClass<C, K> {
    fn of(credit: &C) -> Self {
        Self::tagged(credit.clone(), K::default())
    }

    fn is_zero(&self) -> bool {
        self.amount.is_empty()
    }

    fn reaches(&self, other: &Self) -> bool {
        self.amount.covers(&other.amount)
    }

    fn at_least(&self, other: &Self) -> Self {
        self.with(self.amount.sup(&other.amount))
    }

    fn beyond(&self, other: &Self) -> Self {
        self.with(self.amount.less(&other.amount))
    }

    fn plus(&self, other: &Self, capital: &C) -> Self {
        self.with(self.amount.raise(&other.amount, capital))
    }

    fn only_where(&self, to: &Self) -> Self {
        self.with(self.amount.restrict(&to.amount))
    }

    fn draw(&self, credit: &C) -> C {
        credit.meet(&self.amount)
    }

    fn write(&self, out: &mut Vec<u8>) {
        self.amount.encode(out);
        let classes = self.classes();
        match (classes.only(), classes.to_number()) {
            (Some(class), _) => out.extend([class.0, HAS_CLASS]),
            (None, Some(number)) => {
                out.extend(number.to_le_bytes());
                out.push(HAS_CLASSES);
            }
            (None, None) => out.push(PLAIN),
        }
    }

    fn read(bytes: &[u8]) -> Result<Self, Malformed> {
        let (amount, tag) = match *bytes {
            [ref amount @ .., PLAIN] => (amount, K::default()),
            [ref amount @ .., class, HAS_CLASS] => {
                (amount, K::store(CompatibilityClass(class).into()))
            }
            [ref amount @ .., a, b, c, d, HAS_CLASSES] => {
                let tag = K::store(Classes::from_number(Some(u32::from_le_bytes([a, b, c, d]))));
                if tag.classes().is_empty() || tag.classes().only().is_some() {
                    return Err(Malformed);
                }
                (amount, tag)
            }
            _ => return Err(Malformed),
        };
        let amount = C::decode(amount)?;
        Ok(Self::tagged(amount, tag))
    }
}
