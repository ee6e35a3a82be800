//! Which times the backups and the change log of a location can restore. Pure logic, without I/O.
//!
//! Segments of the log may overlap, because a node that has lost the schedule may still finish one. Overlapping
//! segments always agree: the logs before and after an unsafe recovery have a gap between them.

use proto::Timestamp;

/// The commit timestamps after `since`, up to and including `until`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Span {
    /// The last timestamp before the span.
    pub since: Timestamp,
    /// The last timestamp of the span.
    pub until: Timestamp,
}

/// The reason why the log does not reach a time.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum CoverageError {
    /// No segment has the changes of this span, but later ones exist.
    Gap(Span),
    /// The log ends at this timestamp.
    End(Timestamp),
}

/// Joins the segments that touch or overlap. The result ascends, and has gaps between its spans.
pub(crate) fn merge_spans(mut segments: Vec<Span>) -> Vec<Span> {
    segments.sort_unstable();
    let mut joined: Vec<Span> = Vec::new();
    for segment in segments {
        match joined.last_mut() {
            Some(last) if segment.since <= last.until => last.until = last.until.max(segment.until),
            _ => joined.push(segment),
        }
    }
    joined
}

/// The end of the change log that has no gap.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct UnbrokenLog {
    /// The timestamp after which it has all changes.
    pub start: Timestamp,
    /// Its segments in ascending order, without those that lie within another. No restore reads those.
    pub segments: Vec<Span>,
    /// The timestamp at which the log before it ends, if there is one.
    pub gap_since: Option<Timestamp>,
}

/// Returns the part of the ascending `segments` that leads to `position` without a gap.
pub(crate) fn unbroken_log(mut segments: Vec<Span>, position: Timestamp) -> UnbrokenLog {
    segments.retain(|span| span.since < position);
    let mut log = merge_spans([&segments[..], &[Span { since: position, until: position }]].concat());
    let start = log.pop().map_or(position, |span| span.since);

    // Among those that begin together the longest comes first, so a segment lies within another unless it ends later.
    segments.retain(|span| span.since >= start);
    segments.sort_unstable_by_key(|span| (span.since, std::cmp::Reverse(span.until)));
    segments.dedup_by(|later, earlier| later.until <= earlier.until);
    UnbrokenLog { start, segments, gap_since: log.last().map(|span| span.until) }
}

/// Returns the latest time to which the backup at `backup` can be brought forward, if the log covers that backup.
pub(crate) fn latest_restorable_ts(continuous: &[Span], backup: Timestamp) -> Option<Timestamp> {
    continuous.iter().find(|span| (span.since..=span.until).contains(&backup)).map(|span| span.until)
}

/// Chooses the fewest of the ascending `segments` that cover `span`.
pub(crate) fn covering_segments(segments: &[Span], span: Span) -> Result<Vec<Span>, CoverageError> {
    let mut chosen = Vec::new();
    let mut reached = span.since;
    let mut rest = segments.iter().copied().peekable();
    while reached < span.until {
        let candidates = std::iter::from_fn(|| rest.next_if(|segment| segment.since <= reached));
        let Some(longest) = candidates.filter(|segment| segment.until > reached).max_by_key(|segment| segment.until)
        else {
            return Err(match rest.peek() {
                Some(next) => CoverageError::Gap(Span { since: reached, until: next.since }),
                None => CoverageError::End(reached),
            });
        };

        reached = longest.until;
        chosen.push(longest);
    }
    Ok(chosen)
}

/// Like [`covering_segments`], for a restore. A log that has ended before one of the ascending `backups` has a gap, even
/// if it has no segment behind that backup yet.
pub(crate) fn segments_to_restore(
    segments: &[Span],
    backups: &[Timestamp],
    span: Span,
) -> Result<Vec<Span>, CoverageError> {
    let next_backup = backups.iter().find(|backup| **backup > span.until);
    covering_segments(segments, span).map_err(|shortfall| match (shortfall, next_backup) {
        (CoverageError::End(end), Some(backup)) if !segments.is_empty() => {
            CoverageError::Gap(Span { since: end, until: *backup })
        }
        (shortfall, _) => shortfall,
    })
}

/// Returns the oldest of the ascending `backups` that is needed to restore every time from `horizon` on.
pub(crate) fn oldest_needed_backup(backups: &[Timestamp], horizon: Timestamp) -> Option<Timestamp> {
    backups.iter().rfind(|backup| **backup <= horizon).or(backups.first()).copied()
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    fn span(since: u64, until: u64) -> Span {
        Span { since: Timestamp(since), until: Timestamp(until) }
    }

    #[test]
    fn a_gap_is_named_by_its_borders() {
        let log = [span(1, 4), span(4, 6), span(4, 7), span(9, 12)];
        assert_eq!(covering_segments(&log, span(2, 7)), Ok(vec![span(1, 4), span(4, 7)]));
        assert_eq!(covering_segments(&log, span(2, 8)), Err(CoverageError::Gap(span(7, 9))));
        assert_eq!(covering_segments(&log, span(10, 13)), Err(CoverageError::End(Timestamp(12))));
    }

    #[test]
    fn a_backup_after_the_end_of_the_log_makes_it_a_gap() {
        let backups = [2, 9].map(Timestamp);
        assert_eq!(segments_to_restore(&[span(1, 4)], &backups, span(2, 6)), Err(CoverageError::Gap(span(4, 9))));
        assert_eq!(segments_to_restore(&[span(1, 4)], &backups, span(9, 11)), Err(CoverageError::End(Timestamp(9))));
        assert_eq!(segments_to_restore(&[], &backups, span(2, 6)), Err(CoverageError::End(Timestamp(2))));
    }

    #[test]
    fn the_unbroken_log_has_each_segment_that_a_restore_may_choose() {
        let log = vec![span(1, 3), span(4, 5), span(4, 7), span(5, 6), span(6, 9), span(7, 12), span(12, 14)];
        let segments = vec![span(4, 7), span(6, 9), span(7, 12)];
        let expected = UnbrokenLog { start: Timestamp(4), segments, gap_since: Some(Timestamp(3)) };
        assert_eq!(unbroken_log(log.clone(), Timestamp(12)), expected);

        let expected = UnbrokenLog { start: Timestamp(20), segments: Vec::new(), gap_since: Some(Timestamp(14)) };
        assert_eq!(unbroken_log(log, Timestamp(20)), expected);
    }

    #[test]
    fn the_backup_before_the_horizon_is_kept() {
        let backups = [10, 20, 30].map(Timestamp);
        let oldest = [5, 19, 20, 99].map(|horizon| oldest_needed_backup(&backups, Timestamp(horizon)).unwrap().0);
        assert_eq!(oldest, [10, 10, 20, 30]);
    }

    proptest! {
        #[test]
        fn a_listed_time_is_covered_and_no_other(parts in vec((0u64..30, 1u64..6), 0..12), from in 0u64..30, length in 1u64..9) {
            let mut log = Vec::from_iter(parts.iter().map(|(since, length)| span(*since, since + length)));
            log.sort_unstable();
            let covers = |log: &[Span]| {
                (from + 1..=from + length).all(|ts| log.iter().any(|part| part.since.0 < ts && ts <= part.until.0))
            };
            let chosen = covering_segments(&log, span(from, from + length));
            prop_assert_eq!(chosen.is_ok_and(|chosen| covers(&chosen)), covers(&log));
            let listed = latest_restorable_ts(&merge_spans(log.clone()), Timestamp(from)).is_some_and(|until| until.0 >= from + length);
            prop_assert_eq!(listed, covers(&log));
        }
    }
}
