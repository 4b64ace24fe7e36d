//! Decides from the content of the directories what a start does. It reads no file.

/// The file `member/snap/db`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Database {
    Missing,
    /// The link that has replaced etcd's database.
    Link,
    /// A database of etcd, compared with the one that the node has found there before.
    Etcd(Seen),
}

/// The comparison of etcd's files with the record of an import.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Seen {
    Never,
    Same,
    Changed,
}

/// The content of the directory `raftkv`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Own {
    /// Nothing, or the record of an import.
    Empty,
    /// An interrupted import or restore.
    Unfinished,
    /// A node without a log, which has never voted.
    Waiting,
    Member,
}

/// The record in `raftkv` that its data ends with `member`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tie {
    None,
    /// `member` had the mark with this number.
    Valid {
        mark: u64,
        /// Start scripts saw that `member` has data. Otherwise one may have deleted it as the remains of a failed start.
        looks_used: bool,
    },
    /// The record was copied from another place, or a volume has changed. `member` may never have been here.
    Doubtful,
}

/// Everything on which a start depends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Facts {
    pub(super) database: Database,
    pub(super) has_etcd_log: bool,
    /// The numbers of the marks in `member`.
    pub(super) marks: Vec<u64>,
    pub(super) own: Own,
    pub(super) tie: Tie,
}

/// The next step of a start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Plan {
    /// The node starts with what `raftkv` has.
    Open,
    Import,
    /// `raftkv` is moved aside, and the node starts empty.
    Wipe,
    /// `raftkv` is moved aside, and etcd's data is imported.
    Replace,
}

/// A content whose meaning only the operator knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// etcd's files differ from those of the import.
    EtcdHasRun,
    /// There is data of etcd, and data of raftkv that does not come from it.
    TwoStores,
    LogWithoutDatabase,
    /// `member` belongs to a node whose data is missing.
    MemberWithoutData,
    /// `member` belongs to other data.
    ForeignMember,
    /// `member` is missing, but nothing proves that it was deleted.
    DataWithoutMember,
    /// `member` was deleted while it looked empty.
    DeletedAsEmpty,
}

/// `is_alone`: an import would drop the other members.
pub(super) fn decide(facts: &Facts, is_alone: bool) -> Result<Plan, Refusal> {
    if let Database::Etcd(seen) = facts.database {
        return match (facts.tie, facts.own, seen) {
            // The tie was written after the link, so somebody has put this database here.
            (Tie::Valid { .. }, _, _) => Ok(Plan::Replace),
            (_, _, Seen::Changed) => Err(Refusal::EtcdHasRun),
            (_, Own::Member, Seen::Same) => Ok(Plan::Open),
            (_, Own::Member, Seen::Never) => Err(Refusal::TwoStores),
            (_, Own::Waiting, _) if seen == Seen::Never || is_alone => Ok(Plan::Replace),
            (_, Own::Empty | Own::Unfinished | Own::Waiting, _) => Ok(Plan::Import),
        };
    }
    let is_marked = facts.database == Database::Link || !facts.marks.is_empty();
    match facts.tie {
        // Released builds wrote no tie, and their manual advised to delete `member`.
        Tie::None if facts.own == Own::Member => Ok(Plan::Open),
        _ if facts.has_etcd_log => Err(Refusal::LogWithoutDatabase),
        Tie::None if facts.own == Own::Empty && is_marked => Err(Refusal::MemberWithoutData),
        Tie::Valid {
            looks_used: false, ..
        } if !is_marked => Err(Refusal::DeletedAsEmpty),
        Tie::Valid { .. } if !is_marked => Ok(Plan::Wipe),
        Tie::Valid { mark, .. } if !facts.marks.is_empty() && !facts.marks.contains(&mark) => {
            Err(Refusal::ForeignMember)
        }
        Tie::Doubtful if !is_marked => Err(Refusal::DataWithoutMember),
        Tie::None | Tie::Valid { .. } | Tie::Doubtful => Ok(Plan::Open),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn valid(looks_used: bool) -> Tie {
        Tie::Valid { mark: 1, looks_used }
    }

    fn all_facts() -> Vec<Facts> {
        let seen = [Seen::Never, Seen::Same, Seen::Changed].map(Database::Etcd);
        let mut all = Vec::new();
        for database in [Database::Missing, Database::Link].into_iter().chain(seen) {
            for own in [Own::Empty, Own::Unfinished, Own::Waiting, Own::Member] {
                for tie in [Tie::None, valid(false), valid(true), Tie::Doubtful] {
                    for marks in [vec![], vec![1], vec![2], vec![1, 2]] {
                        all.extend([false, true].map(|has_etcd_log| Facts {
                            database,
                            has_etcd_log,
                            marks: marks.clone(),
                            own,
                            tie,
                        }));
                    }
                }
            }
        }
        all
    }

    #[test]
    fn no_content_loses_a_member_or_hides_a_database() {
        for (facts, is_alone) in all_facts()
            .iter()
            .flat_map(|facts| [(facts, false), (facts, true)])
        {
            let plan = decide(facts, is_alone);
            let is_tied = matches!(facts.tie, Tie::Valid { .. });
            let is_gone =
                facts.database == Database::Missing && facts.marks.is_empty() && !facts.has_etcd_log;
            assert_eq!(
                plan == Ok(Plan::Wipe),
                facts.tie == valid(true) && is_gone,
                "{facts:?}"
            );
            if facts.own == Own::Member && !is_tied {
                assert!(matches!(plan, Ok(Plan::Open) | Err(_)), "{facts:?}");
            }
            match facts.database {
                Database::Etcd(_) if is_tied => assert_eq!(plan, Ok(Plan::Replace), "{facts:?}"),
                Database::Etcd(seen) => {
                    let is_imported = facts.own == Own::Member && seen == Seen::Same;
                    assert_eq!(plan == Ok(Plan::Open), is_imported, "{facts:?}");
                }
                Database::Missing | Database::Link => {
                    assert!(!matches!(plan, Ok(Plan::Import | Plan::Replace)), "{facts:?}");
                }
            }
        }
    }
}
