//! Follows trunks through renames, because call records keep the name that a trunk had at admission.
//!
//! A trunk is identified by its name. A new name is a rename if it has the address of a trunk that was
//! removed, in the same configuration version or in an earlier one.
//!
//! The calls of a removed trunk that has no successor count against the only trunk at its address. That
//! covers adding the new name before removing the old one. The two may also be separate accounts with
//! one carrier, so this is not a rename: no other state is carried over.
//!
//! Only the trunks of the document are followed. The name of a row's trunk is never a former name.

use std::collections::{BTreeMap, BTreeSet};

use holdline_model::{Name, TrunkIdentity};
use serde::{Deserialize, Serialize};

/// The configured trunks, and the names that are no longer configured.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrunkNames {
    current: Vec<TrunkIdentity>,
    /// At most [`MAX_FORMER`]. The oldest are forgotten first.
    former: BTreeMap<Name, FormerTrunk>,
    /// The number of updates so far.
    updates: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct FormerTrunk {
    address: Name,
    /// The update that removed it, and its position in the document before that.
    removed_in: u64,
    position: usize,
    renamed_to: Option<Name>,
}

impl TrunkNames {
    /// Returns the trunk that a call counts against, given the name in its record.
    #[must_use]
    pub fn resolve<'a>(&'a self, name: &'a str) -> &'a str {
        if self.former.is_empty() {
            return name;
        }
        let former = self.former.get(name);
        let latest = former.and_then(|former| former.renamed_to.as_deref()).unwrap_or(name);
        let Some(removed) = self.former.get(latest) else { return latest };
        let mut survivors = self.current.iter().filter(|trunk| trunk.address == removed.address);
        match (survivors.next(), survivors.next()) {
            (Some(only), None) => only.name.as_str(),
            _ => latest,
        }
    }

    /// Returns the former and the current name of each renamed trunk.
    pub fn renamed(&self) -> impl Iterator<Item = (&Name, &Name)> {
        self.former.iter().filter_map(|(old, former)| Some((old, former.renamed_to.as_ref()?)))
    }

    /// Returns every name that the given trunks have had, before or after a rename.
    #[must_use]
    pub fn aliases(&self, names: &[Name]) -> Vec<Name> {
        let latest = names.iter().map(|name| {
            self.former.get(name).and_then(|former| former.renamed_to.as_ref()).unwrap_or(name)
        });
        let latest: BTreeSet<_> = latest.collect();
        let former = self.renamed().filter(|(_, new)| latest.contains(new)).map(|(old, _)| old);
        former.chain(latest.iter().copied()).cloned().collect()
    }

    pub(crate) fn is_current(&self, trunks: &[TrunkIdentity]) -> bool {
        self.current == trunks
    }

    /// Forgets the former names that trunks of rows now have. Returns whether there were any.
    pub(crate) fn forget(&mut self, is_of_row: impl Fn(&str) -> bool) -> bool {
        let before = self.former.len();
        self.former.retain(|name, _| !is_of_row(name.as_str()));
        self.former.len() < before
    }

    /// Switches to the trunks of a new version. Returns the old and new name of each renamed trunk.
    pub(crate) fn update(
        &mut self,
        trunks: &[TrunkIdentity],
        is_of_row: impl Fn(&str) -> bool,
    ) -> Vec<(Name, Name)> {
        self.updates += 1;
        let before = std::mem::replace(&mut self.current, trunks.to_vec());
        let [was, is] = [&before[..], trunks]
            .map(|all| all.iter().map(|trunk| &trunk.name).collect::<BTreeSet<_>>());
        for (position, trunk) in before.iter().enumerate().filter(|pair| !is.contains(&pair.1.name))
        {
            let address = trunk.address.clone();
            let removed_in = self.updates;
            let former = FormerTrunk { address, removed_in, position, renamed_to: None };
            self.former.insert(trunk.name.clone(), former);
        }
        self.forget(is_of_row);
        let mut added: Vec<_> = trunks.iter().filter(|trunk| !was.contains(&trunk.name)).collect();
        // A trunk that returns unchanged is not a rename, even if others share its address.
        added.retain(|trunk| {
            !self.former.remove(&trunk.name).is_some_and(|former| former.is_at(trunk))
        });
        let renames = added.into_iter().filter_map(|trunk| self.rename_to(trunk)).collect();
        while self.former.len() > MAX_FORMER {
            let oldest = self.former.iter().min_by_key(|(_, former)| former.removed_in);
            let Some(name) = oldest.map(|(name, _)| name.clone()) else { break };
            self.former.remove(&name);
        }
        renames
    }

    /// Makes `trunk` the successor of the most recently removed trunk that had its address. Trunks that
    /// share an address are paired in document order.
    fn rename_to(&mut self, trunk: &TrunkIdentity) -> Option<(Name, Name)> {
        let candidates = self.former.iter().filter(|(_, former)| former.is_at(trunk));
        let (old, _) = candidates
            .min_by_key(|(_, former)| (std::cmp::Reverse(former.removed_in), former.position))?;
        let old = old.clone();
        for (name, former) in &mut self.former {
            if *name == old || former.renamed_to.as_ref() == Some(&old) {
                former.renamed_to = Some(trunk.name.clone());
            }
        }
        Some((old, trunk.name.clone()))
    }
}

impl FormerTrunk {
    fn is_at(&self, trunk: &TrunkIdentity) -> bool {
        self.renamed_to.is_none() && self.address == trunk.address
    }
}

/// Enough to rename the maximum number of trunks twice while a call is active.
const MAX_FORMER: usize = 2_048;
