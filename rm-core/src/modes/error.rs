//! The error for an invalid conflict table, which is reported at compile time.

/// Maximum length of an error message, in bytes.
const MESSAGE_BYTES_MAX: usize = 1_024;

/// The reason why a conflict table is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TableError {
    /// The message, in which each `@` stands for the next name in `modes`.
    template: &'static str,
    modes: [&'static str; 3],
}

impl TableError {
    pub(super) const TOO_MANY_MODES: Self = Self {
        template: "invalid conflict table: it has more than 16 modes; split it into two lock types",
        modes: [""; 3],
    };

    pub(super) const NO_WRITER: Self = Self {
        template: "invalid conflict table: every mode is `read`; declare at least one as `write`",
        modes: [""; 3],
    };

    pub(super) const fn one_sided(mode: &'static str, other: &'static str) -> Self {
        Self {
            template: "invalid conflict table: `@` conflicts with `@`, but the row of `@` omits \
                       that conflict; list it in both rows",
            modes: [mode, other, other],
        }
    }

    pub(super) const fn no_classes(modes: [&'static str; 3]) -> Self {
        Self {
            template: "unsupported conflict table: the shared modes `@` and `@` conflict, while \
                       `@` is compatible with both but conflicts with another shared mode; add a \
                       conflict among these three modes, or use two lock types",
            modes,
        }
    }

    pub(super) const fn too_many_components(mode: &'static str) -> Self {
        Self {
            template: "unsupported conflict table: with the mode `@`, it needs more than 9 \
                       components; merge similar modes, or use two lock types",
            modes: [mode, "", ""],
        }
    }

    /// Panics with the error message. In a constant, the panic becomes a compile error.
    #[track_caller]
    pub const fn panic(&self) -> ! {
        // `format!` is not available in constants.
        let mut message = [0; MESSAGE_BYTES_MAX];
        let (mut template, mut length, mut names) = (self.template.as_bytes(), 0, 0);
        while let [byte, rest @ ..] = template {
            let mut text = core::slice::from_ref(byte);
            if *byte == b'@' {
                text = self.modes[names].as_bytes();
                names += 1;
            }
            if let Some((space, _)) = message
                .split_at_mut(length)
                .1
                .split_at_mut_checked(text.len())
            {
                space.copy_from_slice(text);
                length += text.len();
            }
            template = rest;
        }
        match str::from_utf8(message.split_at(length).0) {
            Ok(message) => panic!("{}", message),
            Err(_) => panic!("{}", self.template),
        }
    }
}
