//! Tuples and arrays of credits, whose operations apply to each element separately.
//!
//! Two requests conflict if they conflict in any element. The encoding of each element is preceded
//! by its length, because [`Credit::decode`] consumes its entire input.

use core::array::from_fn;
use core::iter::zip;

use super::{Credit, Malformed};
use crate::number;

impl<C: Credit, const N: usize> Credit for [C; N] {
    fn empty() -> Self {
        from_fn(|_| C::empty())
    }

    fn is_empty(&self) -> bool {
        self.iter().all(C::is_empty)
    }

    fn join(&self, other: &Self) -> Option<Self> {
        let mut sum = self.clone();
        for (element, other) in zip(&mut sum, other) {
            *element = element.join(other)?;
        }
        Some(sum)
    }

    fn covers(&self, part: &Self) -> bool {
        zip(self, part).all(|(element, part)| element.covers(part))
    }

    fn meet(&self, other: &Self) -> Self {
        from_fn(|i| self[i].meet(&other[i]))
    }

    fn sup(&self, other: &Self) -> Self {
        from_fn(|i| self[i].sup(&other[i]))
    }

    fn less(&self, other: &Self) -> Self {
        from_fn(|i| self[i].less(&other[i]))
    }

    fn raise(&self, other: &Self, capital: &Self) -> Self {
        from_fn(|i| self[i].raise(&other[i], &capital[i]))
    }

    fn restrict(&self, to: &Self) -> Self {
        from_fn(|i| self[i].restrict(&to[i]))
    }

    fn conflicts(&self, other: &Self, capital: &Self) -> bool {
        (0..N).any(|i| self[i].conflicts(&other[i], &capital[i]))
    }

    fn slice(&self, parts: u32) -> Self {
        from_fn(|i| self[i].slice(parts))
    }

    fn encode(&self, out: &mut Vec<u8>) {
        for element in self {
            encode_element(element, out);
        }
    }

    fn decode(mut bytes: &[u8]) -> Result<Self, Malformed> {
        let mut credit = Self::empty();
        for element in &mut credit {
            *element = decode_element(&mut bytes)?;
        }
        bytes.is_empty().then_some(credit).ok_or(Malformed)
    }
}

macro_rules! tuple_credit {
    ($($i:tt: $element:ident),+) => {
        impl<$($element: Credit),+> Credit for ($($element,)+) {
            fn empty() -> Self {
                ($($element::empty(),)+)
            }

            fn is_empty(&self) -> bool {
                $(self.$i.is_empty())&&+
            }

            fn join(&self, other: &Self) -> Option<Self> {
                Some(($(self.$i.join(&other.$i)?,)+))
            }

            fn covers(&self, part: &Self) -> bool {
                $(self.$i.covers(&part.$i))&&+
            }

            fn meet(&self, other: &Self) -> Self {
                ($(self.$i.meet(&other.$i),)+)
            }

            fn sup(&self, other: &Self) -> Self {
                ($(self.$i.sup(&other.$i),)+)
            }

            fn less(&self, other: &Self) -> Self {
                ($(self.$i.less(&other.$i),)+)
            }

            fn raise(&self, other: &Self, capital: &Self) -> Self {
                ($(self.$i.raise(&other.$i, &capital.$i),)+)
            }

            fn restrict(&self, to: &Self) -> Self {
                ($(self.$i.restrict(&to.$i),)+)
            }

            fn conflicts(&self, other: &Self, capital: &Self) -> bool {
                $(self.$i.conflicts(&other.$i, &capital.$i))||+
            }

            fn slice(&self, parts: u32) -> Self {
                ($(self.$i.slice(parts),)+)
            }

            fn encode(&self, out: &mut Vec<u8>) {
                $(encode_element(&self.$i, out);)+
            }

            fn decode(mut bytes: &[u8]) -> Result<Self, Malformed> {
                let credit = ($(decode_element::<$element>(&mut bytes)?,)+);
                bytes.is_empty().then_some(credit).ok_or(Malformed)
            }
        }
    };
}

tuple_credit!(0: A, 1: B);
tuple_credit!(0: A, 1: B, 2: C);
tuple_credit!(0: A, 1: B, 2: C, 3: D);
tuple_credit!(0: A, 1: B, 2: C, 3: D, 4: E);
tuple_credit!(0: A, 1: B, 2: C, 3: D, 4: E, 5: F);

/// Appends the length of the element's encoding, followed by that encoding.
pub(crate) fn encode_element(element: &impl Credit, out: &mut Vec<u8>) {
    write_element(out, |out| element.encode(out));
}

/// Appends the bytes that `write` appends, preceded by their length.
pub(super) fn write_element(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    write(out);
    let length = out.len() - start;
    number::encode(length as u64, out);
    out[start..].rotate_left(length);
}

/// Decodes the first element of `bytes`, and advances `bytes` past it.
pub(crate) fn decode_element<C: Credit>(bytes: &mut &[u8]) -> Result<C, Malformed> {
    C::decode(take_element(bytes)?)
}

/// Returns the encoding of the first element of `bytes`, and advances `bytes` past it.
pub(crate) fn take_element<'a>(bytes: &mut &'a [u8]) -> Result<&'a [u8], Malformed> {
    let (length, rest) = number::decode(bytes)?;
    let length = usize::try_from(length).map_err(|_| Malformed)?;
    let (element, rest) = rest.split_at_checked(length).ok_or(Malformed)?;
    *bytes = rest;
    Ok(element)
}
