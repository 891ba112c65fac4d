//! Reads a directory, which is one tree or a tree of [parts](Node::part).

use super::reader::Reader;
use super::tree::{Node, Tree, malformed};
use crate::error::Error;
use crate::id::Id;
use crate::job::ROOT;

/// The files of a directory that have not been read yet.
///
/// Names must ascend and no part may be empty. Otherwise, a few forged trees could repeat each other almost forever.
pub struct Listing {
    id: Id,
    /// The directory's tree, followed by the unfinished parts.
    open: Vec<Tree>,
    last_name: Vec<u8>,
    /// The latest node, if it is still to be returned.
    ahead: Option<Node>,
}

impl Listing {
    pub fn new(reader: &mut Reader<'_>, tree: Id) -> Result<Self, Error> {
        Ok(Self { id: tree, open: vec![reader.tree(tree)?], last_name: Vec::new(), ahead: None })
    }

    /// Returns the next file. After a part that cannot be read, the next call continues with the following part.
    pub fn next_node(&mut self, reader: &mut Reader<'_>) -> Result<Option<Node>, Error> {
        if let Some(node) = self.ahead.take() {
            return Ok(Some(node));
        }

        let mut is_new_part = false;
        while let Some(tree) = self.open.last_mut() {
            match tree.next_node::<Node>()? {
                Some(node) if node.orca_part => {
                    self.open.push(reader.tree(node.subtree.ok_or_else(malformed)?)?);
                    is_new_part = true;
                }
                Some(node) => {
                    let previous = std::mem::replace(&mut self.last_name, node.name());
                    return if previous < self.last_name { Ok(Some(node)) } else { Err(malformed()) };
                }
                None if is_new_part => return Err(malformed()),
                None if self.open.len() == 1 => break,
                None => drop(self.open.pop()),
            }
        }
        Ok(None)
    }

    /// Returns the next file, if its name sorts before `end` or there is no `end`.
    pub fn next_before(&mut self, reader: &mut Reader<'_>, end: Option<&[u8]>) -> Result<Option<Node>, Error> {
        let node = self.next_node(reader)?;
        if end.is_some_and(|end| self.name() >= end) {
            self.ahead = node;
            return Ok(None);
        }
        Ok(node)
    }

    /// Skips to the file with this name. Names must be requested in ascending order.
    pub fn seek(&mut self, reader: &mut Reader<'_>, name: &[u8]) -> Result<Option<Node>, Error> {
        while self.next_before(reader, Some(name))?.is_some() {}
        Ok(self.ahead.take_if(|_| self.last_name == name))
    }

    /// Makes the latest node the next one again.
    pub fn put_back(&mut self, node: Node) {
        self.ahead = Some(node);
    }

    /// Returns the ID of `json` without hashing it, if that is the directory's tree.
    pub fn id_of(&self, json: &[u8]) -> Option<Id> {
        self.open.first().filter(|tree| tree.json() == json).map(|_| self.id)
    }

    /// Returns the name of the latest node.
    pub fn name(&self) -> &[u8] {
        &self.last_name
    }

    /// Returns the encoding of the latest node.
    pub fn json(&self) -> &[u8] {
        self.open.last().map_or(&[], Tree::last_json)
    }
}

/// Returns the directory [`ROOT`] of a snapshot.
pub fn root(reader: &mut Reader<'_>, snapshot: &str) -> Result<Node, Error> {
    let top = reader.repository.snapshot(snapshot)?.tree;
    let root = Listing::new(reader, top)?.seek(reader, ROOT.as_bytes())?;
    root.ok_or_else(|| Error::damaged(format!("snapshot {snapshot} has no directory /{ROOT}")))
}
