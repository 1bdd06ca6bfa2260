//! The layouts of types, as a graph that the generator extends while it builds values.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A position in the graph: a node, and the index of one of its parts.
pub(crate) type Place = (usize, usize);

/// Identifies a node: the name of a Rust type, and for the contents of a variant also its place.
/// The compiler chooses those names, so they never reach a file.
pub(crate) type Identity = (&'static str, Option<Place>);

#[derive(Debug)]
pub(crate) enum Shape {
    Primitive(&'static str),
    /// `Option`, `List` or `Map`.
    Container(&'static str),
    Tuple,
    Struct(String),
    Enum(String),
}

/// One type.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) shape: Shape,
    pub(crate) parts: Vec<Part>,
}

/// A field, variant or element.
#[derive(Debug)]
pub(crate) struct Part {
    /// Empty if it is known by its position only.
    pub(crate) name: &'static str,
    /// Its type, once a generated value has included it.
    pub(crate) node: Option<usize>,
}

#[derive(Debug, Default)]
pub(crate) struct Layouts {
    pub(crate) nodes: Vec<Node>,
    /// The number of parts whose type is known.
    pub(crate) known_parts: usize,
    by_identity: BTreeMap<Identity, usize>,
    name_counts: BTreeMap<String, usize>,
}

impl Layouts {
    /// Adds a node whose only part is a root type.
    pub(crate) fn add_root(&mut self) -> usize {
        self.nodes.push(Node { shape: Shape::Tuple, parts: vec![Part { name: "", node: None }] });
        self.nodes.len() - 1
    }

    /// Records the type at `place`, and returns its node.
    pub(crate) fn record(
        &mut self,
        place: Place,
        identity: Identity,
        mut shape: Shape,
        names: &[&'static str],
    ) -> usize {
        let node = *self.by_identity.entry(identity).or_insert(self.nodes.len());
        if node == self.nodes.len() {
            // Generic types, and types of different modules, share names.
            if let Shape::Struct(name) | Shape::Enum(name) = &mut shape {
                let count = self.name_counts.entry(name.clone()).or_default();
                *count += 1;
                if *count > 1 {
                    *name = format!("{name}#{count}");
                }
            }
            let parts = names.iter().map(|&name| Part { name, node: None }).collect();
            self.nodes.push(Node { shape, parts });
        }
        if self.nodes[place.0].parts[place.1].node.replace(node).is_none() {
            self.known_parts += 1;
        }
        node
    }

    /// Returns the nearest part below `root` whose type is unknown, and the part indexes that lead
    /// there.
    pub(crate) fn unknown_part(&self, root: usize) -> Option<(Place, Vec<usize>)> {
        let mut seen = BTreeSet::from([root]);
        let mut queue = VecDeque::from([(root, Vec::new())]);
        while let Some((node, path)) = queue.pop_front() {
            for (index, part) in self.nodes[node].parts.iter().enumerate() {
                let path = || [path.as_slice(), &[index]].concat();
                match part.node {
                    None => return Some(((node, index), path())),
                    Some(child) if seen.insert(child) => queue.push_back((child, path())),
                    Some(_) => {}
                }
            }
        }
        None
    }

    /// Returns the type at `place` as text.
    pub(crate) fn type_at(&self, place: Place) -> String {
        let Some(node) = self.nodes[place.0].parts[place.1].node else { return "?".to_owned() };
        let parts = || -> Vec<String> {
            (0..self.nodes[node].parts.len()).map(|index| self.type_at((node, index))).collect()
        };
        match &self.nodes[node].shape {
            Shape::Primitive(name) => (*name).to_owned(),
            Shape::Struct(name) | Shape::Enum(name) => name.clone(),
            Shape::Container(name) => format!("{name}<{}>", parts().join(", ")),
            Shape::Tuple => {
                let parts = parts();
                if parts.len() > 2 && parts.iter().all(|part| *part == parts[0]) {
                    return format!("[{}; {}]", parts[0], parts.len());
                }
                format!("({})", parts.join(", "))
            }
        }
    }

    /// Returns the definitions of all structs and enums, ordered by name.
    pub(crate) fn definitions(&self) -> String {
        let mut blocks = BTreeMap::new();
        for (node, Node { shape, parts }) in self.nodes.iter().enumerate() {
            let (keyword, name) = match shape {
                Shape::Struct(name) => ("struct", name),
                Shape::Enum(name) => ("enum", name),
                Shape::Primitive(_) | Shape::Container(_) | Shape::Tuple => continue,
            };
            let mut block = format!("{keyword} {name}\n");
            for (index, part) in parts.iter().enumerate() {
                let name = if part.name.is_empty() { index.to_string() } else { part.name.into() };
                block += &format!("    {name}: {}\n", self.type_at((node, index)));
            }
            blocks.insert(name, block);
        }
        blocks.into_values().collect()
    }
}
