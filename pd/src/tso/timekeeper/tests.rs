//! Runs the timekeeper on three stores whose wall clocks are wrong in various ways.

use proptest::prelude::*;
use proto::clock_history::MIN_CONFIRMATION_MS;

use super::*;

const START_MS: u64 = 1_800_000_000_000;
const HOUR_MS: i64 = 3_600_000;

/// Three stores, with PD on the first.
struct Stores {
    keeper: Timekeeper,
    elapsed_ms: u64,
    /// How far each store's wall clock is from the true time.
    errors_ms: [i64; 3],
}

impl Stores {
    /// Starts a PD on machines that have all just booted.
    fn boot(bound_ms: u64, errors_ms: [i64; 3]) -> Stores {
        let mut keeper = Timekeeper::restore(ClockReading::default(), bound_ms, ClockHistory::default(), None);
        keeper.set_members(vec![StoreId(0), StoreId(1), StoreId(2)]);
        let mut stores = Stores { keeper, elapsed_ms: 0, errors_ms };
        stores.run(1, errors_ms);
        stores
    }

    fn true_ms(&self) -> u64 {
        START_MS + self.elapsed_ms
    }

    fn now(&self) -> ClockReading {
        let wall_ms = self.true_ms().saturating_add_signed(self.errors_ms[0]);
        ClockReading { monotonic_ms: self.elapsed_ms, wall_ms, wall_fraction_us: 0 }
    }

    fn physical_ms(&self) -> u64 {
        self.keeper.physical_ms(self.now()).expect("PD knows the time")
    }

    fn adjust(&mut self) {
        if let Some(adjustment) = self.keeper.due_adjustment(self.now()) {
            self.keeper.apply(adjustment);
        }
    }

    /// Lets each store report once a second.
    fn run(&mut self, seconds: u64, errors_ms: [i64; 3]) {
        self.errors_ms = errors_ms;
        for _ in 0..seconds {
            self.elapsed_ms += 1_000;
            for (store, error_ms) in (0..).zip(errors_ms) {
                let history_revision = self.keeper.history().revision();
                let physical_ms = self.keeper.physical_ms(self.now());
                let estimate = physical_ms.map(|physical_ms| TimeEstimate { physical_ms, history_revision });
                let wall_ms = self.true_ms().saturating_add_signed(error_ms);
                self.keeper.observe(self.now(), StoreId(store), wall_ms, estimate);
                self.adjust();
            }
            self.keeper.slew(self.now());
        }
    }
}

#[test]
fn one_wrong_clock_changes_nothing_even_if_it_is_that_of_pd() {
    for error_ms in [-HOUR_MS, HOUR_MS] {
        let mut stores = Stores::boot(0, [error_ms, 0, 0]);
        stores.run(10, [error_ms, 0, 0]);
        assert_eq!(stores.physical_ms(), stores.true_ms());
        assert_eq!(stores.keeper.history(), &ClockHistory::default());
    }
}

#[test]
fn a_jump_of_all_clocks_changes_only_the_offset_and_waits_for_an_operator() {
    let mut stores = Stores::boot(0, [0; 3]);
    stores.run(2, [HOUR_MS; 3]);
    assert_eq!(stores.physical_ms(), stores.true_ms());
    assert_eq!(stores.keeper.history().offset_ms(), HOUR_MS);

    stores.elapsed_ms += 100 * MIN_CONFIRMATION_MS;
    stores.run(10, [HOUR_MS; 3]);
    assert_eq!(stores.keeper.history().suspect_jump_ms(), HOUR_MS as u64);
    stores.keeper.apply(stores.keeper.confirmation().expect("a jump is unconfirmed"));
    assert_eq!(stores.keeper.history().confirmed_offset_ms(), HOUR_MS);
}

#[test]
fn a_jump_of_a_single_node_is_no_downtime() {
    let mut stores = Stores::boot(0, [0; 3]);
    stores.keeper.set_members(vec![StoreId(0)]);
    stores.run(2, [HOUR_MS; 3]);
    assert_eq!(stores.keeper.history().suspect_jump_ms(), HOUR_MS as u64);
}

#[test]
fn a_small_difference_is_slewed_away() {
    let mut stores = Stores::boot(0, [0; 3]);
    stores.run(40, [-1_500; 3]);
    assert_eq!(stores.physical_ms(), stores.true_ms() - 1_500);
    assert_eq!(stores.keeper.history(), &ClockHistory::default());
}

#[test]
fn delayed_reports_are_no_jump() {
    let mut stores = Stores::boot(0, [0; 3]);
    let sent_ms = stores.true_ms();
    stores.elapsed_ms += 5_000;
    for store in 0..3 {
        let estimate = TimeEstimate { physical_ms: sent_ms, history_revision: 0 };
        stores.keeper.observe(stores.now(), StoreId(store), sent_ms, Some(estimate));
    }
    assert!(stores.keeper.due_adjustment(stores.now()).is_none());
}

#[test]
fn the_gap_after_a_reboot_of_all_machines_is_an_unconfirmed_jump() {
    let bound_ms = START_MS - HOUR_MS as u64;
    let mut stores = Stores::boot(bound_ms, [0; 3]);
    assert_eq!(stores.physical_ms(), bound_ms);
    assert_eq!(stores.keeper.history().unconfirmed_jump_ms(), stores.true_ms() - bound_ms);
    assert_eq!(stores.keeper.history().suspect_jump_ms(), 0);

    stores.elapsed_ms += MIN_CONFIRMATION_MS;
    stores.run(2, [0; 3]);
    assert_eq!(stores.keeper.history().unconfirmed_jump_ms(), 0, "downtime confirms itself");
}

#[test]
fn one_estimate_tells_a_new_pd_how_much_time_has_passed() {
    let now = ClockReading { monotonic_ms: 7, wall_ms: 5, wall_fraction_us: 0 };
    let estimate = Some(TimeEstimate { physical_ms: START_MS, history_revision: 0 });
    let own = Timekeeper::restore(now, 1_000, ClockHistory::default(), estimate);
    assert_eq!(own.physical_ms(now), Some(START_MS));

    let mut rebooted = Timekeeper::restore(now, 1_000, ClockHistory::default(), None);
    rebooted.set_members(vec![StoreId(0), StoreId(1), StoreId(2)]);
    assert!(rebooted.due_adjustment(now).is_none());
    rebooted.observe(now, StoreId(1), 5, estimate);
    rebooted.apply(rebooted.due_adjustment(now).expect("a store knows the time"));
    assert_eq!(rebooted.physical_ms(now), Some(START_MS));
}

proptest! {
    /// Whatever the wall clocks do, physical time keeps pace with true time, and confirmed time does not outrun it.
    #[test]
    fn physical_time_counts_elapsed_time(
        phases in prop::collection::vec(
            (1..5u64, prop::array::uniform3(prop::sample::select(vec![0, 400, -1_500, 60_000, -HOUR_MS, HOUR_MS]))),
            1..30,
        ),
    ) {
        let mut stores = Stores::boot(0, [0; 3]);
        for (seconds, errors_ms) in phases {
            stores.run(seconds, errors_ms);
            let tolerance_ms = MAX_SKEW_MS + stores.elapsed_ms / SLEW_DIVISOR;
            prop_assert!(stores.physical_ms().abs_diff(stores.true_ms()) <= tolerance_ms);
            prop_assert!(stores.keeper.history().confirmed_offset_ms() <= 0);
        }
    }
}
