//! Decides how much CPU time each resource group may use. Pure logic, without I/O.
//!
//! Short statements wait in queues that know no groups: the kernel's, the runtime's and the stores'. The only way to
//! shorten those queues for a small group is to admit less of a large one. So while CPU is scarce, one *level* limits
//! all groups: each may use that many cores for each unit of its weight.
//!
//! The level is that of weighted max-min fairness (Bertsekas and Gallager, Data Networks, 6.5). Two inputs are unknown:
//!
//! - *Demand.* A starved group looks like one that wants little. So each group is offered a multiple of what it uses.
//!   A starved one takes that, and is offered more in the next period.
//! - *Capacity.* Clients, stores and other processes use the same cores. So the capacity is what the groups use
//!   together, and the level rises whenever cores are idle.
//!
//! A limit has a price, because fewer transactions share a sync or a wake-up. The groups together may lose only a
//! multiple of what the small ones have gained by it.

/// A group is taken to want this multiple of the CPU time that it uses.
const DEMAND_FACTOR: f64 = 3.0;
/// A group competes for the CPU if it was busy in this many of the last [`RECENT_PERIODS`]. So a single query, such as
/// that of a monitor, causes no limit.
const BUSY_PERIODS: u32 = 3;
const RECENT_PERIODS: u32 = 6;
/// How far a group may exceed its share if it is the only one at the level, and how much further if there are many.
/// Without this, noise would limit equal groups in turns.
const TOLERANCE: (f64, f64) = (0.02, 0.2);
/// The further tolerance ends once the small groups are offered this part of the capacity, which it would take back.
const TOLERANCE_ENDS_AT: f64 = 0.05;
/// The growth of the level in a period with idle cores.
const GROWTH_WHILE_IDLE: f64 = 1.1;
/// The growth of the capacity in a period in which the limit costs more than it is worth.
const GROWTH_WITHOUT_GAIN: f64 = 1.03;
/// The CPU time that the groups together may lose for each unit that the small ones gain.
const LOSS_PER_GAIN: f64 = 3.0;
/// A group that uses less than this part of what the level allows counts as small.
const SMALL_BELOW: f64 = 0.95;
/// The limit ends after this many periods in a row in which it has delayed nobody.
const MAX_SLACK_PERIODS: u32 = 5;

/// The recent CPU use of one group.
#[derive(Clone, Copy, Debug)]
pub(super) struct GroupLoad {
    /// At least 1.
    pub weight: f64,
    /// CPU time per second.
    pub cores: f64,
    /// A bit for each period, the latest lowest: whether the group has used CPU time or waited for it.
    busy_periods: u8,
}

impl GroupLoad {
    pub const IDLE: GroupLoad = GroupLoad { weight: 1.0, cores: 0.0, busy_periods: 0 };

    /// Adds a period in which the group has used `cores`. The load is a moving average.
    pub fn record(&mut self, cores: f64, has_waited: bool) {
        self.cores = f64::midpoint(self.cores, cores);
        self.busy_periods = (self.busy_periods << 1 | u8::from(cores > 0.0 || has_waited)) % (1 << RECENT_PERIODS);
    }

    pub fn is_idle(&self) -> bool {
        self.busy_periods == 0
    }

    pub fn is_active(&self) -> bool {
        self.busy_periods.count_ones() >= BUSY_PERIODS
    }

    fn level(&self) -> f64 {
        self.cores / self.weight
    }
}

/// What happened on the node in the last period.
#[derive(Clone, Copy, Debug)]
pub(super) struct PeriodStats {
    /// Whether the node's cores were nearly always busy.
    pub is_cpu_scarce: bool,
    /// Whether the limit has delayed any group.
    pub has_delayed: bool,
}

#[derive(Clone, Copy, Debug)]
struct FairShareLimit {
    /// The cores that a group may use for each unit of its weight.
    level: f64,
    /// The cores that the groups would use together without a limit.
    unlimited_cores: f64,
    /// The fewest cores that the small groups have used together since the limit began.
    starved_cores: f64,
    slack_periods: u32,
}

/// The controller of one node's CPU shares.
#[derive(Debug, Default)]
pub(super) struct FairShares {
    limit: Option<FairShareLimit>,
}

impl FairShares {
    /// Ends a period. Returns the cores that a group may now use for each unit of its weight; `None` for no limit.
    pub fn update(&mut self, loads: &[GroupLoad], period: PeriodStats) -> Option<f64> {
        let mut loads = Vec::from_iter(loads.iter().copied().filter(GroupLoad::is_active));
        loads.sort_by(|left, right| left.level().total_cmp(&right.level()));

        self.limit = match self.limit {
            _ if loads.len() < 2 || total_cores(&loads) == 0.0 => None,
            Some(limit) => limit.adjust(&loads, period),
            None if period.is_cpu_scarce => FairShareLimit::begin(&loads),
            None => None,
        };
        self.limit.map(|limit| limit.level)
    }
}

impl FairShareLimit {
    /// Returns a limit if some group is above its share.
    fn begin(loads: &[GroupLoad]) -> Option<FairShareLimit> {
        let unlimited_cores = total_cores(loads);
        let level = fair_level(loads, unlimited_cores);
        let starved_cores = cores_of_small_groups(loads, level);
        let limit = FairShareLimit { level, unlimited_cores, starved_cores, slack_periods: 0 };
        loads.iter().any(|load| load.level() > level).then_some(limit)
    }

    /// Returns the limit for the next period; `None` once it is needless.
    fn adjust(mut self, loads: &[GroupLoad], period: PeriodStats) -> Option<FairShareLimit> {
        self.slack_periods = if period.has_delayed { 0 } else { self.slack_periods + 1 };
        if self.slack_periods >= MAX_SLACK_PERIODS {
            return None;
        }

        let used_cores = total_cores(loads);
        let small_cores = cores_of_small_groups(loads, self.level);
        self.unlimited_cores = self.unlimited_cores.max(used_cores);
        self.starved_cores = self.starved_cores.min(small_cores);

        if !period.is_cpu_scarce {
            self.level *= GROWTH_WHILE_IDLE;
            return Some(self);
        }

        let least_capacity = self.unlimited_cores - LOSS_PER_GAIN * (small_cores - self.starved_cores);
        if least_capacity > used_cores {
            // The workload may have changed, and only a higher level can show what it would use now.
            self.unlimited_cores *= GROWTH_WITHOUT_GAIN;
        }
        self.level = fair_level(loads, used_cores.max(least_capacity));
        Some(self)
    }
}

fn total_cores(loads: &[GroupLoad]) -> f64 {
    loads.iter().map(|load| load.cores).sum()
}

fn cores_of_small_groups(loads: &[GroupLoad], level: f64) -> f64 {
    loads.iter().filter(|load| load.level() < level * SMALL_BELOW).map(|load| load.cores).sum()
}

/// Divides `capacity`, in cores, among `loads`, which are sorted by level. Groups that want less than their share get
/// what they want. Returns the level at which the others share the rest.
fn fair_level(mut loads: &[GroupLoad], mut capacity: f64) -> f64 {
    let whole_capacity = capacity;
    let mut weight: f64 = loads.iter().map(|load| load.weight).sum();
    while let [smallest, others @ ..] = loads
        && !others.is_empty()
        && smallest.level() * DEMAND_FACTOR < capacity / weight
    {
        capacity -= smallest.cores * DEMAND_FACTOR;
        weight -= smallest.weight;
        loads = others;
    }

    let offered = 1.0 - capacity / whole_capacity;
    let further_tolerance = TOLERANCE.1 * (1.0 - 1.0 / loads.len() as f64);
    let tolerance = TOLERANCE.0 + further_tolerance * (1.0 - offered / TOLERANCE_ENDS_AT).max(0.0);
    capacity / weight * (1.0 + tolerance)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A group of the model. Without limits, the groups share the cores by their sessions.
    #[derive(Clone, Copy)]
    struct Tenant {
        sessions: f64,
        weight: f64,
        wanted_cores: f64,
    }

    fn steady_load(weight: f64, cores: f64) -> GroupLoad {
        let mut load = GroupLoad { weight, ..GroupLoad::IDLE };
        (0..30).for_each(|_| load.record(cores, false));
        load
    }

    fn busy(sessions: f64) -> Tenant {
        Tenant { sessions, weight: 100.0, wanted_cores: f64::INFINITY }
    }

    /// Returns the cores that each tenant gets of `capacity` under a limit.
    fn share_by_sessions(tenants: &[Tenant], capacity: f64, level: Option<f64>) -> Vec<f64> {
        let cores = |per_session: f64| {
            tenants.iter().map(move |tenant| {
                let allowed = level.map_or(f64::INFINITY, |level| level * tenant.weight);
                (per_session * tenant.sessions).min(tenant.wanted_cores).min(allowed)
            })
        };

        let mut bounds = [0.0, capacity];
        for _ in 0..50 {
            let middle = f64::midpoint(bounds[0], bounds[1]);
            bounds[usize::from(cores(middle).sum::<f64>() > capacity)] = middle;
        }
        cores(bounds[0]).collect()
    }

    /// Returns the percent of one core that each tenant gets on average, after the first second. With `has_rival`,
    /// another process takes whatever the tenants leave.
    fn simulate(tenants: &[Tenant], has_rival: bool) -> Vec<f64> {
        let mut shares = FairShares::default();
        let mut level = None;
        let mut percents = vec![0.0; tenants.len()];
        for number in 0..110 {
            let cores = share_by_sessions(tenants, 1.0, level);
            let load = |(tenant, cores): (&Tenant, &f64)| steady_load(tenant.weight, *cores);
            let loads = Vec::from_iter(tenants.iter().zip(&cores).map(load));
            if number >= 10 {
                percents.iter_mut().zip(&cores).for_each(|(percent, cores)| *percent += cores);
            }

            let has_delayed = level.is_some_and(|level| loads.iter().any(|load| load.level() >= level * 0.999));
            let is_cpu_scarce = has_rival || total_cores(&loads) > 0.85;
            level = shares.update(&loads, PeriodStats { is_cpu_scarce, has_delayed });
        }
        percents
    }

    #[test]
    fn busy_groups_share_by_weight_whatever_their_sessions() {
        for sessions in [1.0, 4.0, 16.0, 64.0] {
            let percents = simulate(&[busy(64.0), busy(sessions)], false);
            assert!(percents.iter().all(|percent| *percent > 43.0), "{sessions}: {percents:?}");
        }

        let percents = simulate(&[busy(64.0), Tenant { weight: 300.0, ..busy(4.0) }], false);
        assert!(percents[0] > 23.0 && percents[1] > 70.0, "{percents:?}");
        let percents = simulate(&[busy(64.0), busy(64.0), busy(4.0)], false);
        assert!(percents.iter().all(|percent| *percent > 22.0), "{percents:?}");
    }

    #[test]
    fn nobody_is_limited_alone_among_equals_or_on_idle_cores() {
        let scarce = PeriodStats { is_cpu_scarce: true, has_delayed: false };
        let level = |cores: &[f64], period| {
            let loads = Vec::from_iter(cores.iter().map(|cores| steady_load(100.0, *cores)));
            FairShares::default().update(&loads, period)
        };

        assert_eq!(level(&[2.0, 0.0], scarce), None);
        assert_eq!(level(&[2.0, 0.01], scarce), None);
        assert_eq!(level(&[0.55, 0.5, 0.45], scarce), None);
        assert_eq!(level(&[1.0, 0.1], PeriodStats { is_cpu_scarce: false, ..scarce }), None);
        assert!(level(&[1.0, 0.1], scarce).is_some());
    }

    #[test]
    fn a_single_query_does_not_compete() {
        let mut load = GroupLoad::IDLE;
        let is_active = [1, 1, 0, 0, 0, 0, 0, 1, 1, 0, 1, 0, 0, 0].map(|cores| {
            load.record(cores.into(), false);
            u8::from(load.is_active())
        });
        assert_eq!(is_active, [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 1, 1, 0]);
    }

    #[test]
    fn a_group_that_wants_little_costs_the_others_little() {
        for wanted_cores in [0.002, 0.02, 0.05, 0.2] {
            for has_rival in [false, true] {
                let percents = simulate(&[busy(64.0), Tenant { wanted_cores, ..busy(64.0) }], has_rival);
                assert!(percents.iter().sum::<f64>() > 80.0, "{wanted_cores}, {has_rival}: {percents:?}");
            }
        }
    }
}
