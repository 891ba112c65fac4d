//! Fuzzes Compose files, including overrides, includes and env files.

use std::path::Path;

use compose_spec::{FileError, Files, LoadOptions, TranslateOptions, load, translate};

/// The file names of a project. A fuzz input contains their contents in this order, separated by NUL bytes.
const NAMES: [&str; 4] = ["compose.yaml", "compose.override.yaml", "other.yaml", ".env"];

struct Project<'a>(&'a [u8]);

impl Files for Project<'_> {
    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>, FileError> {
        let mut files = NAMES.iter().zip(self.0.split(|byte| *byte == 0));
        Ok(files.find(|(name, _)| Path::new("/app").join(name) == path).map(|(_, content)| content.to_vec()))
    }
}

/// Loads `data` as a project, prints it, and translates it to a stack.
pub fn run(data: &[u8]) {
    let files = Project(data);
    let options = LoadOptions { working_dir: "/app".into(), keep_unused: true, ..LoadOptions::default() };
    match load(&options, &files) {
        Ok(loaded) => {
            let _ = (loaded.project.config_yaml(), loaded.project.config_json());
            let _ = translate(&loaded.project, &TranslateOptions::default(), &files);
        }
        Err(errors) => assert!(!errors.to_string().is_empty()),
    }
}
