// The helpers that the generated checks use. Included before them.

/// Compiles if the path exists and is public.
macro_rules! path {
    ($($segment:ident)::+) => {
        const _: () = {
            use $($segment)::+;
        };
    };
}

/// Type-checks a function in a scope of its own. The function is never called.
macro_rules! check {
    ($function:item) => {
        const _: () = { $function };
    };
}

/// Stands in for an argument whose type has no promised path.
fn any<T>() -> T {
    unreachable!()
}
