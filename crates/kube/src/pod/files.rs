//! Lists the files of `configMap`, `secret`, `downwardAPI` and `projected` volumes.

use std::collections::BTreeMap;

use super::{Pod, downward};
use crate::document::{Content, File, Section};
use crate::object::Field;

/// Files with their modes, by path.
pub type Tree = BTreeMap<String, (File, u64)>;

impl<'a> Pod<'a> {
    /// Returns the files of a volume whose settings are in its child `kind`. The mount shows those at `subpath`.
    pub(super) fn files(&self, volume: &Field<'a>, kind: &str, subpath: &str, container: &Field) -> Tree {
        let default_mode = mode(&volume.get(kind).get("defaultMode")).unwrap_or(0o644);
        let entry = |item: &Field, file| {
            let path = item.get("path");
            (clean(&path, path.required()), (file, mode(&item.get("mode")).unwrap_or(default_mode)))
        };

        let mut tree = Tree::new();
        for parent in if kind == "projected" { volume.get("projected.sources").items() } else { vec![volume.clone()] } {
            for item in parent.get("downwardAPI.items").items() {
                tree.extend(self.downward_file(&item, container).map(|file| entry(&item, file)));
            }

            let Some((source, reference)) = self.source(&parent, "") else { continue };
            let items = reference.get("items").items();
            if !source.is_in_input() && reference.get("name").text() == Some("kube-root-ca.crt") {
                reference.no_effect("Orca has no Kubernetes API server");
            } else if !items.is_empty() {
                items.iter().for_each(Field::accept);
                tree.extend(items.iter().filter_map(|it| Some(entry(it, source.file(it.get("key").required())?))));
            } else if !source.is_in_input() && !subpath.is_empty() && kind != "projected" {
                tree.extend(source.file(subpath).map(|file| (subpath.to_owned(), (file, default_mode))));
            } else {
                tree.extend(source.files().into_iter().map(|(key, file)| (key.to_owned(), (file, default_mode))));
            }
        }
        tree
    }

    fn downward_file(&self, item: &Field, container: &Field) -> Option<File> {
        item.accept();
        let field = item.get("fieldRef.fieldPath");
        if field.text().is_some_and(|path| !path.starts_with("metadata.")) {
            return field.fail("a file can hold only the pod's metadata");
        }

        let text = downward::value(item, self.workload, container)?;
        let content = match text.as_literal() {
            Some(text) => Content::Bytes(text.as_bytes().into()),
            None => Content::Template(text.to_template(false)),
        };
        let path = item.get("path").required().replace(|c: char| !c.is_ascii_alphanumeric(), "-");
        Some(File {
            section: Section::Configs,
            name: format!("{}.pod.{path}", self.workload.key),
            content,
            origin: item.object.origin(),
        })
    }
}

fn mode(field: &Field) -> Option<u64> {
    Some(field.number()?).filter(|mode| *mode <= 0o777).or_else(|| field.fail("expected a mode from 0 to 0777"))
}

/// Returns the `path` from `field` without outer slashes and empty segments. It must not lead upward.
pub fn clean(field: &Field, path: &str) -> String {
    let segments = Vec::from_iter(path.split('/').filter(|segment| !matches!(*segment, "" | ".")));
    if segments.contains(&"..") || path.contains("{{") {
        field.error("the path must not contain .. or {{");
    }
    segments.join("/")
}
