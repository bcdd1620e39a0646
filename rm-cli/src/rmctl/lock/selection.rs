//! The lock type and mode that `--type` and `--mode` select. The table of a custom type is learned
//! from the server.

use rm_core::id::{ResourceKey, TypeId};
use rm_core::modes::{DeclaredType, ModeTable, TypeDescription};
use rm_core::resource::{FIRST_CUSTOM_ID, ResourceType as _};
use rm_dlm::{DlmType, Mode};
use rm_node::internal::any_lock::{self, AnyMode};
use rm_rwlock::{LockMode, RwLockType};
use rm_types::PathType;

use crate::args::{ModeArgs, parse_type};
use crate::io::exit::{Exit, Failure};
use crate::io::output::{escape_text, readable};
use crate::remote::types;
use crate::remote::wait_limit::CommandWait;

/// A resource that a request takes, with the names of the modes that do not block the request.
pub(crate) type Step = (ResourceKey, Vec<String>);

/// A lock type with one of its modes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Selection(pub(crate) AnyMode);

impl Selection {
    /// Resolves the flags of a command that takes locks.
    pub(crate) async fn of(
        endpoints: &[String],
        args: &ModeArgs,
        limit: CommandWait,
    ) -> Result<Self, Failure> {
        let mode = args.mode.as_deref().or(args.shared.then_some("read"));
        let default = match args.mode {
            Some(_) => DlmType::NAME,
            None => RwLockType::NAME,
        };
        let kind = args.lock_type.as_deref().unwrap_or(default);
        Self::resolve(endpoints, kind, mode, limit).await
    }

    /// Resolves a type's name or ID, and the name of a mode.
    pub(crate) async fn resolve(
        endpoints: &[String],
        kind: &str,
        mode: Option<&str>,
        limit: CommandWait,
    ) -> Result<Self, Failure> {
        let read_or_write = || {
            let index = find_mode(kind, &["read", "write"], mode.or(Some("write")))?;
            Ok::<_, Failure>([LockMode::Read, LockMode::Write][index])
        };
        Ok(Self(match parse_type(kind) {
            Ok(RwLockType::ID) => AnyMode::ReadWrite(read_or_write()?),
            Ok(PathType::ID) => AnyMode::Path(read_or_write()?),
            Ok(DlmType::ID) => {
                let index = find_mode(kind, &Mode::ALL.map(Mode::name), mode)?;
                AnyMode::SixModes(Mode::ALL[index])
            }
            _ => {
                let found = limit.retry(|| types::find(endpoints, kind)).await?;
                let declared = declare(&found)?;
                let names: Vec<_> = found.table.names().collect();
                AnyMode::Declared(declared, find_mode(kind, &names, mode)?)
            }
        }))
    }

    pub(crate) const fn type_id(self) -> TypeId {
        self.0.type_id()
    }

    /// Returns the type that a client must register, if it is not built in.
    pub(crate) const fn declared(self) -> Option<DeclaredType> {
        match self.0 {
            AnyMode::Declared(declared, _) => Some(declared),
            _ => None,
        }
    }

    /// Returns the locks to prefetch, given the sorted names.
    pub(crate) fn prefetch(self, names: &[ResourceKey]) -> Option<(Vec<ResourceKey>, LockMode)> {
        let AnyMode::ReadWrite(mode) = self.0 else {
            return None;
        };
        Some((names.to_vec(), mode))
    }

    /// Returns `true` if the mode conflicts with no mode, so that its token cannot protect a write.
    pub(crate) fn is_null(self) -> bool {
        match self.0 {
            AnyMode::SixModes(mode) => mode == Mode::Nl,
            AnyMode::Declared(declared, mode) => declared.layout().table().0[mode].conflicts == 0,
            AnyMode::ReadWrite(_) | AnyMode::Path(_) | AnyMode::Units(_) => false,
        }
    }

    /// Returns the names of the resources for the given lock names, which must be sorted.
    pub(crate) fn keys(self, names: Vec<ResourceKey>) -> Result<Vec<ResourceKey>, Failure> {
        match (self.0, &names[..]) {
            (AnyMode::Path(_), [path]) => {
                Ok(self.steps(path)?.pop().map(|it| it.0).into_iter().collect())
            }
            (AnyMode::Path(_), _) => {
                let error = "only one path can be locked, because two path locks can deadlock";
                Err(Failure::usage(error).hint("lock a common ancestor instead"))
            }
            _ => Ok(names),
        }
    }

    /// Returns each resource that a request for `name` takes, from the first to the last.
    pub(crate) fn steps(self, name: &ResourceKey) -> Result<Vec<Step>, Failure> {
        let compatible = match self.0 {
            AnyMode::ReadWrite(LockMode::Read) => [LockMode::Read, LockMode::Upgradable]
                .map(|it| it.name().into())
                .into(),
            AnyMode::ReadWrite(_) | AnyMode::Units(_) => Vec::new(),
            AnyMode::SixModes(mode) => {
                let all = Mode::ALL.iter().filter(|it| it.is_compatible_with(mode));
                all.map(|it| it.name().into()).collect()
            }
            AnyMode::Declared(declared, mode) => compatible(&declared.layout().table(), mode),
            AnyMode::Path(mode) => return path_steps(name, mode),
        };
        Ok(vec![(name.clone(), compatible)])
    }
}

fn path_steps(path: &ResourceKey, mode: LockMode) -> Result<Vec<Step>, Failure> {
    let invalid = |error: &dyn std::fmt::Display| {
        let path = readable(path.as_bytes());
        Failure::usage(format_args!("path '{path}': {error}"))
    };
    let steps = PathType::steps(path.as_bytes(), mode != LockMode::Read);
    let table = PathType::layout(&PathType.capital(path)).map(|layout| layout.table());
    let table = table.unwrap_or_default();
    let mut keys = Vec::new();
    for (name, mode) in steps.map_err(|error| invalid(&error))? {
        let key = ResourceKey::new(&name).map_err(|error| invalid(&error))?;
        let mut modes = compatible(&table, mode as usize);
        if name == PathType::ROOT {
            modes.iter_mut().for_each(PathType::rename_root_mode);
        }
        keys.push((key, modes));
    }
    Ok(keys)
}

fn compatible(table: &ModeTable, mode: usize) -> Vec<String> {
    let modes = table.0.iter().filter(|it| !it.conflicts_with(mode));
    modes.map(|it| it.name.clone()).collect()
}

fn declare(found: &TypeDescription) -> Result<DeclaredType, Failure> {
    let name = escape_text(&found.name);
    if found.table.0.is_empty() || found.id < FIRST_CUSTOM_ID {
        let error = format!("the type '{name}' is not defined by a conflict table");
        let hint = "use rw-lock, dlm, path, or a custom type for which 'rmctl types' lists modes; \
                    for a semaphore, use 'rmctl lock --permits N' without --type";
        return Err(Failure::usage(error).hint(hint));
    }
    DeclaredType::new(found.id, &found.name, &found.table).map_err(|error| {
        let error = escape_text(&error.to_string());
        Failure::new(
            Exit::PROTOCOL,
            format_args!("the server's type '{name}': {error}"),
        )
    })
}

/// Returns the index of the mode `wanted`.
fn find_mode(kind: &str, names: &[&str], wanted: Option<&str>) -> Result<usize, Failure> {
    if let Some(index) = wanted.and_then(|wanted| any_lock::find_mode(names, wanted)) {
        return Ok(index);
    }
    let kind = escape_text(kind);
    let error = match wanted {
        Some(mode) => format!("the type '{kind}' has no mode '{}'", escape_text(mode)),
        None => format!("a lock of the type '{kind}' needs a mode"),
    };
    let names = escape_text(&names.join(", "));
    Err(Failure::usage(error).hint(format!(
        "use --mode with one of {names}, or choose another --type"
    )))
}
