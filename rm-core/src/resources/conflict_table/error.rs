//! The error for an invalid conflict table, which the macro reports at compile time.

/// Maximum length of an error message, in bytes.
const MESSAGE_BYTES_MAX: usize = 1_024;

/// The reason why a conflict table is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TableError<'a> {
    /// The message, in which each `@` stands for the next name in `modes`.
    template: &'static str,
    modes: [&'a str; 3],
}

impl<'a> TableError<'a> {
    pub(crate) const TOO_MANY_MODES: Self = Self {
        template: "invalid conflict table: it has more than 16 modes; split it into two lock types",
        modes: [""; 3],
    };

    pub(crate) const NO_WRITER: Self = Self {
        template: "invalid conflict table: every mode is `read`; declare at least one as `write`",
        modes: [""; 3],
    };

    pub(crate) const fn one_sided(mode: &'a str, other: &'a str) -> Self {
        Self {
            template: "invalid conflict table: `@` conflicts with `@`, but the row of `@` omits \
                       that conflict; conflicts are always mutual, so list it in both rows, which \
                       makes the lock stricter than a one-sided table",
            modes: [mode, other, other],
        }
    }

    /// Returns the name of the mode whose row is at fault, if there is one.
    #[must_use]
    pub fn mode(&self) -> Option<&'a str> {
        Some(self.modes[0]).filter(|name| !name.is_empty())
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
            let (_, unused) = message.split_at_mut(length);
            if let Some((space, _)) = unused.split_at_mut_checked(text.len()) {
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

impl core::fmt::Display for TableError<'_> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        let mut parts = self.template.split('@');
        f.write_str(parts.next().unwrap_or_default())?;
        (parts.zip(self.modes)).try_for_each(|(part, mode)| write!(f, "{mode}{part}"))
    }
}
