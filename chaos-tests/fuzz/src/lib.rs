//! Coverage-guided fuzz targets for everything that parses untrusted input.
//!
//! Each module has a `run` function that takes arbitrary bytes and panics if it finds a bug. `tools/scripts/fuzz`
//! drives them with libFuzzer. The test below replays `corpus/`, which holds seeds and the inputs of fixed bugs.
#![forbid(unsafe_code)]
#![allow(clippy::unwrap_used, reason = "a panic is how a fuzz target reports a bug")]

pub mod archive;
pub mod compose;
pub mod dns;
pub mod dockerfile;
pub mod image_config;
pub mod spec;
pub mod template;
pub mod wireguard;
pub mod worker;

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::fs;
    use std::path::{Path, PathBuf};

    /// Returns the path and content of each input of `target`, in a stable order.
    pub fn corpus(target: &str) -> BTreeMap<PathBuf, Vec<u8>> {
        let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus").join(target);
        let inputs: Vec<_> = fs::read_dir(&corpus).unwrap().map(|entry| entry.unwrap().path()).collect();
        assert!(!inputs.is_empty(), "{} is empty", corpus.display());
        inputs.into_iter().map(|path| (path.clone(), fs::read(path).unwrap())).collect()
    }

    fn replay(target: &str, run: fn(&[u8])) {
        for (path, input) in corpus(target) {
            println!("{}", path.display());
            run(&input);
        }
    }

    macro_rules! replay_tests {
        ($($target:ident),*) => {$(
            #[test]
            fn $target() {
                replay(stringify!($target), crate::$target::run);
            }
        )*};
    }

    replay_tests!(archive, compose, dns, dockerfile, image_config, spec, template, wireguard, worker);
}
