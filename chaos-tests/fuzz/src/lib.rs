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
pub mod wireguard;
pub mod worker;

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    fn replay(target: &str, run: fn(&[u8])) {
        let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus").join(target);
        let inputs: Vec<_> = fs::read_dir(&corpus).unwrap().map(|entry| entry.unwrap().path()).collect();
        assert!(!inputs.is_empty(), "{} is empty", corpus.display());
        for input in inputs {
            println!("{}", input.display());
            run(&fs::read(input).unwrap());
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

    replay_tests!(archive, compose, dns, dockerfile, image_config, wireguard, worker);
}
