//! Parsers for the output of callgrind and strace.

use std::collections::BTreeMap;

/// The C library's allocation functions.
const ALLOCATORS: [&str; 4] = ["malloc", "calloc", "realloc", "posix_memalign"];

/// Event counts by function name or system call name.
pub type Counts = BTreeMap<String, u64>;

/// Returns the instruction count of each function, excluding its callees, from an uncompressed
/// callgrind profile.
pub fn functions(file: &str) -> Counts {
    let mut counts = Counts::new();
    let mut function = "";
    let mut is_call = false;
    for line in file.lines() {
        if let Some(name) = line.strip_prefix("fn=") {
            function = name;
        } else if line.starts_with("calls=") {
            // The next line is the callee's inclusive cost.
            is_call = true;
        } else if line.starts_with(|c: char| c.is_ascii_digit()) {
            let count = line
                .split(' ')
                .nth(1)
                .and_then(|count| count.parse::<u64>().ok());
            if !core::mem::take(&mut is_call)
                && let Some(count) = count
            {
                *counts.entry(function.into()).or_default() += count;
            }
        }
    }
    counts
}

/// Returns the number of allocator calls in an uncompressed callgrind profile.
pub fn allocations(file: &str) -> u64 {
    let (mut caller, mut callee, mut count) = ("", "", 0);
    for line in file.lines() {
        if let Some(name) = line.strip_prefix("fn=") {
            caller = name;
        } else if let Some(name) = line.strip_prefix("cfn=") {
            callee = name;
        } else if let Some(calls) = line.strip_prefix("calls=")
            && ALLOCATORS.contains(&callee)
            && !ALLOCATORS.contains(&caller)
        {
            let calls = calls.split(' ').next().and_then(|calls| calls.parse().ok());
            count += calls.unwrap_or(0);
        }
    }
    count
}

/// Returns the count of each system call from the output of `strace --summary-only`.
pub fn calls(file: &str) -> Counts {
    let row = |line: &str| {
        let words: Vec<&str> = line.split_whitespace().collect();
        // The columns are: % time, seconds, usecs/call, calls, errors (optional), syscall.
        let count = words.get(3)?.parse().ok()?;
        let name = words.last().filter(|&&name| name != "total")?;
        Some(((*name).into(), count))
    };
    file.lines().filter_map(row).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn function_cost_excludes_callees() {
        let file = "fn=a\n10 5\ncfn=b\ncalls=2 7\n11 900\n12 1\nfn=b\n7 450\n";
        let expected = [("a".into(), 6), ("b".into(), 450)];
        assert_eq!(functions(file), Counts::from(expected));
    }

    #[test]
    fn nested_allocator_calls_are_not_counted() {
        let file = "fn=a\ncfn=malloc\ncalls=2 7\n11 90\ncfn=b\ncalls=5 7\n11 90\ncfn=realloc\ncalls=1 7\n11 90\n\
                    fn=realloc\ncfn=malloc\ncalls=1 7\n11 45\n";
        assert_eq!(allocations(file), 3);
    }

    #[test]
    fn calls_are_counted_with_and_without_errors() {
        let file = "% time     seconds  usecs/call     calls    errors syscall\n\
                    ------ ----------- ----------- --------- --------- ----------------\n \
                    70.00    0.000100           1       100        50 read\n \
                    30.00    0.000010           1        20           write\n\
                    ------ ----------- ----------- --------- --------- ----------------\n\
                    100.00    0.000110                   120        50 total\n";
        let expected = [("read".into(), 100), ("write".into(), 20)];
        assert_eq!(calls(file), Counts::from(expected));
    }
}
