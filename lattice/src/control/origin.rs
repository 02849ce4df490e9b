//! The history of a control store, and whether a copy may follow it.
//!
//! An index alone does not identify a state, because a store that is restored from a backup reuses indexes. Each store
//! therefore has an id, and its commits are grouped into epochs. An epoch is a random number, which changes when the
//! leader changes or restarts.
//!
//! A copy remembers the store id, epoch and index of its last commit ([`Position`]). It may follow a store whose
//! history contains that commit, or a store that an operator declared as the replacement. A copy that is ahead of a
//! restored backup fails this check and keeps its newer records. This module does no I/O.

use super::Index;

/// The maximum number of retained epochs. A copy that is older than all of them is treated as coming from another
/// history, which an operator can override.
pub const EPOCHS_MAX: usize = 1_000;

/// The maximum number of replaced stores that a store remembers.
pub const REPLACED_MAX: usize = 64;

/// The state of a copy: the records of `store` after the commit `index`, which was made in `epoch`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Position {
    /// The store's id; empty before anything was copied.
    pub store: String,
    /// 0 if it is unknown, as in a copy that Weft 0.1 has stored.
    pub epoch: u64,
    /// The store's index, without the generation of the copy.
    pub index: Index,
}

/// The history of a store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Origin {
    /// The store's id.
    pub store: String,
    /// Its epochs, each with the index after which it began, the oldest first.
    pub epochs: Vec<(Index, u64)>,
    /// The stores that an operator replaced with this store, each with the last index up to which it was replaced.
    pub replaced: Vec<(String, Index)>,
    /// The number of voters; 0 if it is unknown.
    pub voters: usize,
}

/// How a copy's history relates to a store's history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Relation {
    /// The copy is empty, or holds the current or an earlier state of the store.
    Earlier,
    /// The copy comes from a store that an operator has replaced with this store.
    Replaced,
    /// The copy comes from an unrelated store, or contains commits that this store never made.
    Other,
}

impl Origin {
    /// How a copy at `copy` relates to this store, which is at `now`.
    pub fn relation(&self, copy: &Position, now: Index) -> Relation {
        let has_none = copy.store.is_empty() || copy.index == Index(0);
        let is_earlier = || copy.store == self.store && copy.index <= self.end_of(copy.epoch, now);
        let is_replaced = || {
            let mut replaced = self.replaced.iter();
            replaced.any(|(store, last)| *store == copy.store && copy.index <= *last)
        };
        if has_none || is_earlier() {
            Relation::Earlier
        } else if is_replaced() {
            Relation::Replaced
        } else {
            Relation::Other
        }
    }

    /// The epoch in which the commit `index` was made; 0 if none had begun.
    pub fn epoch_of(&self, index: Index) -> u64 {
        let mut epochs = self.epochs.iter().rev();
        epochs
            .find(|(after, _)| *after < index)
            .map_or(0, |(_, epoch)| *epoch)
    }

    /// The last index of an epoch; 0 if the store never had it.
    fn end_of(&self, epoch: u64, now: Index) -> Index {
        if epoch == 0 {
            return now;
        }
        // A controller that led before and leads again continues its epoch.
        match self.epochs.iter().rposition(|(_, known)| *known == epoch) {
            Some(at) => self.epochs.get(at + 1).map_or(now, |(after, _)| *after),
            None => Index(0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(store: &str, epoch: u64, index: u64) -> Position {
        Position {
            store: store.to_owned(),
            epoch,
            index: Index(index),
        }
    }

    #[test]
    fn a_copy_goes_on_only_with_what_was_its_own_history() {
        let store = Origin {
            store: "s".to_owned(),
            // Restored from a backup of commit 10, and changed since.
            epochs: vec![(Index(0), 1), (Index(10), 3)],
            replaced: vec![
                ("old".to_owned(), Index(7)),
                ("given-up".to_owned(), Index(u64::MAX)),
            ],
            voters: 1,
        };
        for (copy, relation) in [
            (Position::default(), Relation::Earlier),
            (at("other", 9, 0), Relation::Earlier),
            (at("s", 1, 10), Relation::Earlier),
            (at("s", 3, 12), Relation::Earlier),
            // These copies were made before the restore, and contain commits that the backup lacks.
            (at("s", 1, 11), Relation::Other),
            (at("s", 2, 12), Relation::Other),
            (at("s", 3, 21), Relation::Other),
            // For a host that sends no epochs, only the index is known.
            (at("s", 0, 20), Relation::Earlier),
            (at("s", 0, 21), Relation::Other),
            (at("other", 0, 1), Relation::Other),
            (at("old", 5, 7), Relation::Replaced),
            (at("old", 5, 8), Relation::Other),
            (at("given-up", 5, 8_000), Relation::Replaced),
        ] {
            assert_eq!(store.relation(&copy, Index(20)), relation, "{copy:?}");
        }
        let led_twice = Origin {
            epochs: vec![(Index(0), 1), (Index(10), 2), (Index(20), 1)],
            ..store.clone()
        };
        assert_eq!(led_twice.relation(&at("s", 1, 21), Index(25)), Relation::Earlier);
        assert_eq!(led_twice.relation(&at("s", 2, 21), Index(25)), Relation::Other);
        let epochs = [0, 1, 10, 11, 20].map(|index| store.epoch_of(Index(index)));
        assert_eq!(epochs, [0, 1, 1, 3, 3]);
    }
}
