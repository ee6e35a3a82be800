//! Chooses the sessions of one sample, so that its size does not grow with their number.

/// The most sessions with a long statement in one sample, and the most with a short one. They are chosen apart, so that
/// a crowd of short statements does not hide one that is stuck.
const SESSIONS_PER_KIND: usize = 8;
/// Moves the choice on from one round to the next. It is a prime, so that each session has its turns.
const ROTATION: usize = 7919;

/// Returns some of `sessions`, each with the number of sessions that it stands for.
pub fn choose<T>(sessions: &[T], round: usize) -> impl Iterator<Item = (&T, f64)> {
    let count = sessions.len().min(SESSIONS_PER_KIND);
    let first = round.wrapping_mul(ROTATION) % sessions.len().max(1);
    let chosen = move |at: usize| &sessions[(first + at * sessions.len() / count) % sessions.len()];
    (0..count).map(move |at| (chosen(at), sessions.len() as f64 / count as f64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_session_gets_its_share_of_the_samples() {
        for count in [0, 1, 8, 9, 50, 64] {
            let sessions = Vec::from_iter(0..count);
            let mut seconds = vec![0.0; count];
            for round in 0..count {
                assert!(choose(&sessions, round).count() <= SESSIONS_PER_KIND);
                choose(&sessions, round).for_each(|(session, weight)| seconds[*session] += weight);
            }
            assert!(seconds.iter().all(|seconds| (seconds - count as f64).abs() < 1e-6), "{count}: {seconds:?}");
        }
    }
}
