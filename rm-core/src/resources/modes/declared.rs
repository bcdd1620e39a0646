//! Lock types whose conflict table is known only at run time.
//!
//! A declared type has the same [`Layout`] and the same encoding as the type that
//! [`lock_type!`](crate::lock_type) derives from the same table, so the two interoperate. All
//! declared types share one Rust type. It has no fast path.

use core::fmt;
use core::hash::{Hash, Hasher};

use smallvec::SmallVec;

use super::{COMPONENTS_MAX, Layout, ModeTable, TableError};
use crate::access::Access;
use crate::credit::{
    ClassMask, Classes, Credit, InClasses, Malformed, Opaque, Units, decode_element, encode_element,
};
use crate::id::{ResourceKey, TypeId};
use crate::resource::ResourceType;

/// A lock type that was declared at run time.
#[derive(Clone, Copy)]
pub struct DeclaredType(&'static Declaration);

struct Declaration {
    id: TypeId,
    name: &'static str,
    layout: Layout<'static>,
}

impl ModeTable {
    /// Checks the rules of [`lock_type!`](crate::lock_type).
    ///
    /// # Errors
    ///
    /// Returns the error that the macro would report.
    pub fn check(&self) -> Result<(), TableError<'_>> {
        let rows: Vec<_> = self.0.iter().map(|mode| mode.row(&mode.name)).collect();
        crate::conflict_table::table::validate(&rows)
    }
}

impl DeclaredType {
    /// Declares a lock type. Its memory, about a kilobyte, is never freed.
    ///
    /// # Errors
    ///
    /// Fails if the table is invalid.
    pub fn new<'a>(id: TypeId, name: &str, table: &'a ModeTable) -> Result<Self, TableError<'a>> {
        table.check()?;
        let rows = table.0.iter().map(|it| it.row(it.name.clone().leak()));
        let layout = Layout::new(rows.collect::<Vec<_>>().leak())?;
        let name = name.to_owned().leak();
        Ok(Self(Box::leak(Box::new(Declaration { id, name, layout }))))
    }

    /// Returns the name of the type.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.0.name
    }

    /// Returns the ID of the type.
    #[must_use]
    pub const fn id(self) -> TypeId {
        self.0.id
    }

    /// Returns the layout of the type's table.
    #[must_use]
    pub const fn layout(self) -> &'static Layout<'static> {
        &self.0.layout
    }

    /// Returns the amount that the mode at index `mode` requests.
    #[must_use]
    pub fn level(self, mode: usize) -> InClasses<Components> {
        let layout = &self.0.layout;
        InClasses::tagged(
            Components::of(layout, |index| layout.amount(mode, index)),
            layout.classes(mode),
        )
    }
}

impl fmt::Debug for DeclaredType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("DeclaredType").field(&self.0.name).finish()
    }
}

impl PartialEq for DeclaredType {
    fn eq(&self, other: &Self) -> bool {
        core::ptr::eq(self.0, other.0)
    }
}

impl Eq for DeclaredType {}

impl Hash for DeclaredType {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.id.hash(state);
    }
}

impl ResourceType for DeclaredType {
    type Credit = Components;
    type Level = InClasses<Components>;
    // Placeholders: see `identity`.
    const ID: TypeId = TypeId(u32::MAX);
    const NAME: &'static str = "declared";

    const HAS_MODES: bool = true;

    fn capital(&self, _: &ResourceKey) -> Components {
        let layout = &self.0.layout;
        Components {
            declaration: Some(self.0),
            ..Components::of(layout, |_| layout.size())
        }
    }

    fn written_with(capital: &Components) -> Components {
        let layout = capital.layout();
        Components::of(layout, |index| layout.write_amount(index))
    }

    fn access(ask: &Self::Level, capital: &Components) -> Access {
        capital.layout().access(&ask.amount.units, ask.classes())
    }

    fn mode_name(ask: &Self::Level, capital: &Components) -> &'static str {
        let mode = capital.layout().mode_name(&ask.amount.units, ask.classes());
        mode.unwrap_or(capital.declaration().name)
    }

    fn classes_of(ask: &Self::Level) -> Classes {
        ask.classes()
    }

    fn in_classes(level: Self::Level, classes: Classes) -> Self::Level {
        InClasses::tagged(level.amount, classes)
    }

    fn class_groups(credit: &Components, capital: &Components) -> ClassMask {
        capital.layout().class_groups(&credit.units)
    }

    fn group_credit(groups: ClassMask, capital: &Components) -> Components {
        let layout = capital.layout();
        Components::of(layout, |index| layout.group_amount(groups, index))
    }

    fn layout(capital: &Components) -> Option<&'static Layout<'static>> {
        Some(capital.layout())
    }

    fn identity(capital: &Components) -> (TypeId, &'static str) {
        (capital.declaration().id, capital.declaration().name)
    }

    fn encode_credit(credit: &Components, capital: &Components) -> Opaque {
        Opaque::of(&credit.padded(capital))
    }

    fn encode_level(level: &Self::Level, capital: &Components) -> Opaque {
        let padded = InClasses::tagged(level.amount.padded(capital), level.classes());
        Opaque::of_level::<Components, _>(&padded)
    }
}

/// The credit of a [`DeclaredType`]: an array of counts, in which missing elements are zero.
#[derive(Clone, Default)]
pub struct Components {
    units: SmallVec<[Units; 4]>,
    /// Set in the capital, through which the methods of [`ResourceType`] find their type. It is not
    /// part of the amount.
    declaration: Option<&'static Declaration>,
}

impl Components {
    fn new(units: impl Iterator<Item = Units>) -> Self {
        let mut new = Self {
            units: units.collect(),
            declaration: None,
        };
        new.units.truncate(new.trimmed().len());
        new
    }

    fn of(layout: &Layout<'_>, amount: impl Fn(usize) -> u64) -> Self {
        Self::new((0..layout.components()).map(amount).map(Units))
    }

    const fn declaration(&self) -> &'static Declaration {
        self.declaration.expect("the credit is a capital")
    }

    const fn layout(&self) -> &'static Layout<'static> {
        &self.declaration().layout
    }

    fn at(&self, index: usize) -> Units {
        self.units.get(index).copied().unwrap_or_default()
    }

    fn trimmed(&self) -> &[Units] {
        let last = self.units.iter().rposition(|units| !units.is_empty());
        &self.units[..last.map_or(0, |last| last + 1)]
    }

    /// Returns the same amount with one element for each component, as an array has.
    fn padded(&self, capital: &Self) -> Self {
        let mut padded = self.clone();
        let length = capital.units.len().max(self.trimmed().len());
        padded.units.resize(length, Units(0));
        padded
    }

    fn pairs(&self, other: &Self) -> impl Iterator<Item = (Units, Units)> {
        let length = self.units.len().max(other.units.len());
        (0..length).map(|index| (self.at(index), other.at(index)))
    }

    fn combine(&self, other: &Self, each: impl Fn(&Units, &Units) -> Units) -> Self {
        Self::new(self.pairs(other).map(|(one, other)| each(&one, &other)))
    }
}

impl fmt::Debug for Components {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.trimmed().fmt(f)
    }
}

impl PartialEq for Components {
    fn eq(&self, other: &Self) -> bool {
        self.trimmed() == other.trimmed()
    }
}

impl Eq for Components {}

impl Hash for Components {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.trimmed().hash(state);
    }
}

impl Credit for Components {
    fn empty() -> Self {
        Self::default()
    }

    fn is_empty(&self) -> bool {
        self.trimmed().is_empty()
    }

    fn join(&self, other: &Self) -> Option<Self> {
        let fits = self.pairs(other).all(|(a, b)| a.join(&b).is_some());
        fits.then(|| self.combine(other, |a, b| Units(a.0 + b.0)))
    }

    fn covers(&self, part: &Self) -> bool {
        self.pairs(part).all(|(all, part)| all.covers(&part))
    }

    fn meet(&self, other: &Self) -> Self {
        self.combine(other, Units::meet)
    }

    fn sup(&self, other: &Self) -> Self {
        self.combine(other, Units::sup)
    }

    fn less(&self, other: &Self) -> Self {
        self.combine(other, Units::less)
    }

    fn restrict(&self, to: &Self) -> Self {
        self.combine(to, Units::restrict)
    }

    fn conflicts(&self, other: &Self, capital: &Self) -> bool {
        let mut pairs = self.pairs(other).enumerate();
        pairs.any(|(index, (one, other))| one.conflicts(&other, &capital.at(index)))
    }

    fn slice(&self, parts: u32) -> Self {
        Self::new(self.units.iter().map(|units| units.slice(parts)))
    }

    fn encode(&self, out: &mut Vec<u8>) {
        self.units.iter().for_each(|it| encode_element(it, out));
    }

    fn decode(mut bytes: &[u8]) -> Result<Self, Malformed> {
        let mut credit = Self::empty();
        while !bytes.is_empty() && credit.units.len() < COMPONENTS_MAX {
            credit.units.push(decode_element(&mut bytes)?);
        }
        bytes.is_empty().then_some(credit).ok_or(Malformed)
    }
}
