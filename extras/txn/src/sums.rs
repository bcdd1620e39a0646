//! Evaluation of a transaction's `Add` operations, which happens once their objects are locked.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::id::Key;
use crate::transaction::{Operation, Part, Refusal, Value};

/// Replaces each `Add` operation with a `Put` of the resulting value. An `Add` sees the effects of
/// the transaction's earlier operations on the same object.
pub(crate) fn resolve(
    part: &Arc<Part>,
    stored: impl Fn(&Key) -> Option<Value>,
) -> Result<Arc<Part>, Refusal> {
    let mut steps = part.steps.iter();
    if !steps.any(|step| matches!(step.operation, Operation::Add(_))) {
        return Ok(Arc::clone(part));
    }
    let mut resolved = Part::clone(part);
    let mut written = BTreeMap::<Key, Option<Value>>::new();
    for step in &mut resolved.steps {
        if let Operation::Add(amount) = step.operation {
            let current = written.get(&step.key).cloned();
            let current = current.unwrap_or_else(|| stored(&step.key));
            let sum = add(&step.key, current.as_deref(), amount)?;
            step.operation = Operation::Put(sum.to_string().as_bytes().into());
        }
        match &step.operation {
            Operation::Put(value) => {
                drop(written.insert(step.key.clone(), Some(Arc::clone(value))))
            }
            Operation::Delete => drop(written.insert(step.key.clone(), None)),
            _ => {}
        }
    }
    Ok(Arc::new(resolved))
}

/// Returns the result of the last `Add` on each object. `resolved` is the result of [`resolve`].
pub(crate) fn results<'a>(part: &'a Part, resolved: &'a Part) -> BTreeMap<&'a Key, &'a Value> {
    let steps = part.steps.iter().zip(&resolved.steps);
    let sums = steps.filter_map(|(step, done)| match (&step.operation, &done.operation) {
        (Operation::Add(_), Operation::Put(sum)) => Some((&step.key, sum)),
        _ => None,
    });
    sums.collect()
}

fn add(key: &Key, current: Option<&[u8]>, amount: i64) -> Result<i64, Refusal> {
    let rejected = |why: String| Refusal::Rejected { why: why.into() };
    // Trim whitespace, because a value that a script stored from a file usually ends with a
    // newline.
    let parse = |bytes: &[u8]| str::from_utf8(bytes.trim_ascii()).ok()?.parse::<i64>().ok();
    let current = current.map_or(Some(0), parse).ok_or_else(|| {
        rejected(format!(
            "cannot add to '{key:?}': its value is not a 64-bit decimal integer"
        ))
    })?;
    current.checked_add(amount).ok_or_else(|| {
        rejected(format!(
            "cannot add {amount} to '{key:?}', which is {current}: the sum does not fit into \
             64 bits"
        ))
    })
}
