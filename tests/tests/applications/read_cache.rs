//! The read cache of docs/guides/caching.md.

#[path = "../../../rm-net/examples/read_cache/cache.rs"]
mod cache;

use rm_loom::app::{Model, Shared, World};

use self::cache::{BoxError, ReadCache, Store};

#[derive(Clone, Debug, Default)]
struct Row {
    value: String,
    mark: u64,
}

#[derive(Clone, Copy, PartialEq)]
enum Loads {
    RaiseTheMark,
    KeepTheMark,
}

#[derive(Clone)]
struct Database {
    row: Shared<Row>,
    loads: Loads,
}

impl Store for Database {
    async fn load(&self, _key: &str, token: u64) -> Result<String, BoxError> {
        let loads = self.loads;
        let load = move |row: &mut Row| {
            if loads == Loads::RaiseTheMark {
                row.mark = row.mark.max(token);
            }
            row.value.clone()
        };
        Ok(self.row.send_update(load).await)
    }

    async fn save(&self, _key: &str, value: &str, token: u64) -> Result<(), BoxError> {
        let value = value.to_owned();
        let save =
            move |row: &mut Row| (token >= row.mark).then(|| *row = Row { value, mark: token });
        Ok(self.row.send_update(save).await.ok_or("a late write")?)
    }
}

fn writer_and_reader(world: &World, loads: Loads) {
    let row = world.shared("row", Row::default());
    let database = Database {
        row: row.clone(),
        loads,
    };

    let store = database.clone();
    world.node("writer").spawn(async move |node| {
        let cache = ReadCache::new(node.client().clone(), store);
        cache.set("x", "new").await.map_err(|error| error as _)
    });

    world.node("reader").spawn(async move |node| {
        let cache = ReadCache::new(node.client().clone(), database);
        for _ in 0..2 {
            let stored = row.get().value;
            let value = cache.get("x").await.map_err(|error| error.to_string())?;
            assert!(value >= stored, "a stale read");
        }
        Ok(())
    });
}

#[test]
fn read_cache_is_never_stale() {
    Model::strict()
        .exhaustive()
        .check(|world| writer_and_reader(world, Loads::RaiseTheMark));
}

#[test]
#[should_panic(expected = "a stale read")]
fn read_cache_is_stale_if_loads_keep_the_mark() {
    Model::strict().check(|world| writer_and_reader(world, Loads::KeepTheMark));
}
