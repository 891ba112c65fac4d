//! Lets the caller veto the paths of `include` and `extends` before they are fetched. A remote file could otherwise
//! send the user's variables to any server while it is loaded: `include: [oci://host/${TOKEN}]`.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::Path;

use crate::budget::Budget;
use crate::env::Env;
use crate::error::Error;
use crate::files::Files;
use crate::interpolate::template;
use crate::node::{Map, Node};

/// Calls [`Files::check_reference`] for each file that the uninterpolated `document` references.
pub fn check(document: &Node, file: &Path, env: &Env, files: &dyn Files) -> Result<(), Error> {
    let included = document.items("include").iter();
    let included = included.map(|entry| entry.get("path").unwrap_or(entry));
    let included = included.flat_map(|path| path.as_list().unwrap_or(std::slice::from_ref(path)));
    let services = document.get("services").and_then(Node::as_map).into_iter().flat_map(Map::values);
    let extended = services.filter_map(|service| service.get_path(&["extends", "file"]));

    for (key, node) in included.map(|node| ("include", node)).chain(extended.map(|node| ("extends.file", node))) {
        let variables = RefCell::new(BTreeSet::new());
        let lookup = |name: &str| {
            let value = env.get(name)?;
            variables.borrow_mut().insert(name.to_owned());
            Some(value.clone())
        };

        // Skip invalid templates. Interpolating the document reports them before anything is fetched.
        let Some(Ok(path)) =
            node.as_str().map(|text| template::substitute(text, &lookup, &mut Vec::new(), &mut Budget::default()))
        else {
            continue;
        };

        let checked = files.check_reference(file, &path, &variables.borrow());
        checked.map_err(|reason| Error::invalid(node.span, key, reason))?;
    }
    Ok(())
}
