//! The parsed forms of the statements that control a transaction or a session, and need no catalog.

use rupg_sql::nodes::{DiscardMode, Node, TransactionStmtKind};

use crate::parse::{parsed::ParsedStatement, settings::TransactionModes};

/// A statement that controls the transaction or the session.
#[derive(Clone, Debug)]
pub enum ControlStatement {
    /// A statement about the transaction.
    Transaction(TransactionControl),
    /// SHOW, with the name of a setting or `all`.
    Show(String),
    /// DISCARD.
    Discard(DiscardTarget),
    /// DEALLOCATE of a prepared statement; `None` for ALL.
    Deallocate(Option<String>),
    /// CLOSE of a cursor; `None` for ALL.
    Close(Option<String>),
    /// NOTIFY.
    Notify {
        /// The channel's name.
        channel: String,
        /// The payload; empty if there is none.
        payload: String,
    },
    /// LISTEN on a channel.
    Listen(String),
    /// UNLISTEN of a channel; `None` for `*`.
    Unlisten(Option<String>),
}

/// A statement that begins, changes or ends a transaction.
#[derive(Clone, Debug)]
pub enum TransactionControl {
    /// BEGIN, SET TRANSACTION or SET SESSION CHARACTERISTICS, as the scope of the modes says.
    Modes(TransactionModes),
    /// SET TRANSACTION SNAPSHOT, with the snapshot's identifier.
    ImportSnapshot(String),
    /// COMMIT or END.
    Commit {
        /// True for AND CHAIN.
        chain: bool,
    },
    /// ROLLBACK or ABORT.
    Rollback {
        /// True for AND CHAIN.
        chain: bool,
    },
    /// PREPARE TRANSACTION, with the transaction's identifier.
    Prepare(String),
    /// COMMIT PREPARED or ROLLBACK PREPARED.
    FinishPrepared {
        /// The identifier of the prepared transaction.
        gid: String,
        /// True for COMMIT PREPARED.
        commits: bool,
    },
    /// SAVEPOINT, with its name.
    Savepoint(String),
    /// RELEASE of a savepoint.
    Release(String),
    /// ROLLBACK TO a savepoint.
    RollbackTo(String),
}

/// What DISCARD frees.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiscardTarget {
    /// The whole state of the session.
    All,
    /// The plans of prepared statements.
    Plans,
    /// The cached and current values of sequences.
    Sequences,
    /// Temporary objects.
    Temporary,
}

impl ControlStatement {
    /// Converts a parsed statement. Returns `None` for any other kind.
    pub fn of(parsed: &ParsedStatement) -> Option<Self> {
        let owned = |name: Option<&str>| name.map(str::to_owned);
        Some(match &parsed.node {
            Node::VariableShowStmt(show) => Self::Show(owned(show.name.as_deref())?),
            Node::DiscardStmt(discard) => Self::Discard(match discard.target {
                DiscardMode::DISCARD_ALL => DiscardTarget::All,
                DiscardMode::DISCARD_PLANS => DiscardTarget::Plans,
                DiscardMode::DISCARD_SEQUENCES => DiscardTarget::Sequences,
                _ => DiscardTarget::Temporary,
            }),
            Node::DeallocateStmt(deallocate) => Self::Deallocate(owned(deallocate.name.as_deref())),
            Node::ClosePortalStmt(close) => Self::Close(owned(close.portalname.as_deref())),
            Node::NotifyStmt(notify) => Self::Notify {
                channel: owned(notify.conditionname.as_deref())?,
                payload: owned(notify.payload.as_deref()).unwrap_or_default(),
            },
            Node::ListenStmt(listen) => Self::Listen(owned(listen.conditionname.as_deref())?),
            Node::UnlistenStmt(unlisten) => Self::Unlisten(owned(unlisten.conditionname.as_deref())),
            _ => Self::Transaction(TransactionControl::from_parsed(parsed)?),
        })
    }

    /// Returns whether this is a ROLLBACK of the whole transaction.
    pub fn is_rollback(&self) -> bool {
        matches!(self, Self::Transaction(TransactionControl::Rollback { .. }))
    }

    /// Returns whether this is COMMIT, PREPARE TRANSACTION, ROLLBACK or ROLLBACK TO, which a failed transaction allows.
    pub fn ends_transaction(&self) -> bool {
        use TransactionControl::{Commit, Prepare, Rollback, RollbackTo};
        matches!(self, Self::Transaction(Commit { .. } | Prepare(_) | Rollback { .. } | RollbackTo(_)))
    }
}

impl TransactionControl {
    fn from_parsed(parsed: &ParsedStatement) -> Option<Self> {
        let modes = || TransactionModes::of(parsed).map(Self::Modes);
        match &parsed.node {
            Node::TransactionStmt(statement) => {
                let savepoint = statement.savepoint_name.as_deref().map(str::to_owned);
                let gid = || statement.gid.as_deref().unwrap_or_default().to_owned();
                match statement.kind {
                    TransactionStmtKind::TRANS_STMT_PREPARE => Some(Self::Prepare(gid())),
                    TransactionStmtKind::TRANS_STMT_COMMIT_PREPARED => {
                        Some(Self::FinishPrepared { gid: gid(), commits: true })
                    }
                    TransactionStmtKind::TRANS_STMT_ROLLBACK_PREPARED => {
                        Some(Self::FinishPrepared { gid: gid(), commits: false })
                    }
                    TransactionStmtKind::TRANS_STMT_COMMIT => Some(Self::Commit { chain: statement.chain }),
                    TransactionStmtKind::TRANS_STMT_ROLLBACK => Some(Self::Rollback { chain: statement.chain }),
                    TransactionStmtKind::TRANS_STMT_SAVEPOINT => savepoint.map(Self::Savepoint),
                    TransactionStmtKind::TRANS_STMT_RELEASE => savepoint.map(Self::Release),
                    TransactionStmtKind::TRANS_STMT_ROLLBACK_TO => savepoint.map(Self::RollbackTo),
                    _ => modes(),
                }
            }
            Node::VariableSetStmt(set) if set.name.as_deref() == Some("TRANSACTION SNAPSHOT") => {
                let Node::A_Const(constant) = set.args.first()?.as_ref()? else { return None };
                let Node::String(identifier) = constant.val.as_ref()? else { return None };
                Some(Self::ImportSnapshot(identifier.to_string()))
            }
            _ => modes(),
        }
    }
}
