//! The rules that determine whether acquiring, converting or releasing a lock reads or writes its
//! value block.

use crate::mode::Mode;

/// The direction in which the value block is copied during a mode change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Transfer {
    /// The value is not copied.
    Nothing,
    /// The lock's value is copied to the owner.
    Read,
    /// The owner's value is copied to the lock.
    Write,
}

impl Transfer {
    /// Returns the effect on the value block of a change from one lock mode to another. A new lock
    /// counts as a change from NL.
    pub(super) const fn of(from: Mode, to: Mode) -> Self {
        match (from, to) {
            (Mode::Pw, Mode::Ex) => Self::Read,
            (Mode::Pw | Mode::Ex, _) => Self::Write,
            (Mode::Nl, _) => Self::Read,
            (Mode::Cr, Mode::Nl)
            | (Mode::Cw, Mode::Nl | Mode::Cr)
            | (Mode::Pr, Mode::Nl | Mode::Cr | Mode::Cw) => Self::Nothing,
            (Mode::Cr | Mode::Cw | Mode::Pr, _) => Self::Read,
        }
    }

    /// Returns the effect on the value block of releasing a lock that is held in mode `from`.
    pub(super) const fn at_release(from: Mode) -> Self {
        match from {
            Mode::Pw | Mode::Ex => Self::Write,
            Mode::Nl | Mode::Cr | Mode::Cw | Mode::Pr => Self::Nothing,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_transfer_matches_classic_table() {
        let table = [
            (Mode::Nl, "rrrrrr-"),
            (Mode::Cr, "-rrrrr-"),
            (Mode::Cw, "--rrrr-"),
            (Mode::Pr, "---rrr-"),
            (Mode::Pw, "wwwwwrw"),
            (Mode::Ex, "wwwwwww"),
        ];
        for (from, row) in table {
            let changes = Mode::ALL.map(|to| Transfer::of(from, to));
            let all = changes.into_iter().chain([Transfer::at_release(from)]);
            let found = all.map(|transfer| match transfer {
                Transfer::Nothing => '-',
                Transfer::Read => 'r',
                Transfer::Write => 'w',
            });
            assert_eq!(found.collect::<String>(), row, "from {from}");
        }
    }
}
