//! The transfer of the value block: who reads and who writes it, by the change of mode.

use crate::mode::Mode;

/// The direction in which the value goes when a lock changes its mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Transfer {
    /// It stays where it is.
    Nothing,
    /// The owner gets it.
    Read,
    /// The owner's becomes the lock's.
    Write,
}

impl Transfer {
    /// The transfer of a change from one mode to another. A new lock comes from NL.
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

    /// The transfer of an unlock.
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
    fn the_value_goes_as_the_classic_table_says() {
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
