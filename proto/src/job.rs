//! The names of background jobs and of their states, as SQL and the admin API show them.

use crate::wire::{JobKind, JobState, JobStatus};

/// The factor by which a store's id enters the shown ids of its jobs that are not durable. PD's ids stay below it.
const IDS_PER_STORE: u64 = 1_000_000_000_000;

impl JobKind {
    /// The kind's name.
    pub fn name(self) -> &'static str {
        match self {
            JobKind::DroppedData => "space reclamation",
            JobKind::OldVersions => "old versions",
            JobKind::OldLocks => "old locks",
            JobKind::Statistics => "statistics",
            JobKind::ColumnBlocks => "column blocks",
            JobKind::Validation => "validation",
            JobKind::IndexBuild => "index build",
            JobKind::TableRewrite => "table rewrite",
            JobKind::ExpiredRows => "expired rows",
            JobKind::BranchFill => "branch filling",
            JobKind::AbandonedData => "abandoned data",
            JobKind::BackupSchedule => "backup schedule",
            JobKind::Flashback => "flashback",
            JobKind::Copy => "copy",
        }
    }

    /// What the progress of such a job counts.
    pub fn unit(self) -> &'static str {
        match self {
            JobKind::DroppedData | JobKind::AbandonedData => "ranges",
            JobKind::OldVersions => "regions",
            JobKind::OldLocks => "pages",
            JobKind::ColumnBlocks => "blocks",
            JobKind::BranchFill | JobKind::Flashback => "keys",
            JobKind::BackupSchedule => "starts",
            JobKind::Statistics
            | JobKind::Validation
            | JobKind::IndexBuild
            | JobKind::TableRewrite
            | JobKind::ExpiredRows
            | JobKind::Copy => "rows",
        }
    }
}

impl JobState {
    /// The state's name.
    pub fn name(self) -> &'static str {
        match self {
            JobState::Queued => "queued",
            JobState::Running => "running",
            JobState::Retrying => "retrying",
            JobState::Succeeded => "succeeded",
            JobState::Failed => "failed",
            JobState::Paused => "paused",
            JobState::Cancelled => "cancelled",
        }
    }
}

impl JobStatus {
    /// Returns whether the job will do no more work.
    pub fn has_ended(&self) -> bool {
        matches!(self.state(), JobState::Succeeded | JobState::Failed | JobState::Cancelled)
    }

    /// Returns the id that users see. No job that is not durable has that of a durable one.
    pub fn shown_id(&self) -> u64 {
        if self.is_durable {
            return self.id;
        }
        (self.store_id % 1_000_000 + 1) * IDS_PER_STORE + self.id
    }
}
