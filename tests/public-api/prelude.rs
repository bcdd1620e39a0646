// The helpers that the generated checks use. Included before them.

/// Type-checks a function or an import in a scope of its own.
macro_rules! check {
    ($item:item) => {
        const _: () = { $item };
    };
}

/// Stands in for an argument whose type has no documented path.
fn any<T>() -> T {
    unreachable!()
}
