//! Golden scripts for the region map: how responses and errors update it.

use goldenscript::ArgumentConsumer;
use proto::{Epoch, KeyRange, Peer, PeerId, PeerRole, Region, RegionId, StoreId, Term, wire::RegionError};

use super::script::{Outcome, key, next};
use crate::client::routing::region_map::{RegionMap, Route};

/// The script's state: a region map, and the route that the last `locate` command returned.
#[derive(Default)]
pub(super) struct Script {
    map: RegionMap,
    route: Option<Route>,
}

/// Parses a region, written `ID START END VERSION [conf=]`, with peers on stores 1, 2 and 3. `_` means unbounded.
fn region(args: &mut ArgumentConsumer<'_>) -> Result<Region, Box<dyn std::error::Error>> {
    let id = next(args, "region")?;
    let mut border = || next::<String>(args, "border").map(|b| if b == "_" { String::new() } else { b });
    let range = KeyRange::new(border()?, border()?);
    let epoch = Epoch { version: next(args, "version")?, conf_ver: key(args, "conf")? };
    let peer = |store| Peer { id: PeerId(id * 10 + store), store: StoreId(store), role: PeerRole::Voter };
    Ok(Region { id: RegionId(id), range, epoch, peers: (1..=3).map(peer).collect() })
}

impl Script {
    fn locate(&mut self, route: Option<Route>) -> Outcome {
        self.route = route;
        Ok(self.route.as_ref().map_or("unknown: ask PD".into(), |r| {
            let how = if r.known_leader { "leader" } else { "guess" };
            format!("{}@{} on {} ({how})", r.region.id, r.region.epoch, r.store)
        }))
    }

    fn last(&self) -> Result<Route, Box<dyn std::error::Error>> {
        Ok(self.route.clone().ok_or("locate first")?)
    }
}

impl super::script::Script for Script {
    fn command(&mut self, name: &str, args: &mut ArgumentConsumer<'_>) -> Outcome {
        match name {
            // Script command: `learn REGION [leader=STORE] [term=]` adds a region to the map.
            "learn" => {
                let leader: u64 = key(args, "leader")?;
                let term = Term(key(args, "term")?);
                self.map.learn(region(args)?, (leader != 0).then_some(StoreId(leader)), term);
                Ok(String::new())
            }
            "locate" => {
                let route = self.map.locate(next::<String>(args, "key")?.as_bytes());
                self.locate(route)
            }
            "locate_before" => {
                let route = self.map.locate_before(args.next_pos().unwrap_or("").as_bytes());
                self.locate(route)
            }
            // Script commands: `answers` records that the last located store has responded, and `is_silent` that it has
            // timed out.
            "answers" => {
                self.map.on_answer(&self.last()?);
                Ok(String::new())
            }
            "is_silent" => {
                self.map.on_silence(&self.last()?);
                Ok(String::new())
            }
            // Script command: `not_leader [leader=STORE] term=T` passes that error to the map.
            "not_leader" => {
                let route = self.last()?;
                let leader: u64 = key(args, "leader")?;
                let leader = route.region.peer_on(StoreId(leader));
                let error = RegionError::not_leader(route.region.id, leader, Term(key(args, "term")?));
                Ok(format!("{:?}", self.map.on_error(&route, &error)))
            }
            // Script command: `epoch_mismatch REGION…`, where each region is written ID START END VERSION.
            "epoch_mismatch" => {
                let mut regions = Vec::new();
                while let Ok(next) = region(args) {
                    regions.push(next);
                }
                let error = RegionError::epoch_mismatch(&regions.iter().collect::<Vec<_>>());
                Ok(format!("{:?}", self.map.on_error(&self.last()?, &error)))
            }
            "busy" => {
                let error = RegionError::server_busy("a queue", next(args, "milliseconds")?);
                Ok(format!("{:?}", self.map.on_error(&self.last()?, &error)))
            }
            "not_found" => {
                let error = RegionError::region_not_found(RegionId(0));
                Ok(format!("{:?}", self.map.on_error(&self.last()?, &error)))
            }
            "show" => {
                let line = |(region, leader, term): (&std::sync::Arc<Region>, Option<StoreId>, Term)| {
                    let leader = leader.map_or("nobody".into(), |s| s.to_string());
                    let start = String::from_utf8_lossy(&region.range.start);
                    let end = String::from_utf8_lossy(&region.range.end);
                    format!("{}@{} [{start}, {end}) led by {leader} in {term}", region.id, region.epoch)
                };
                Ok(self.map.iter().map(line).collect::<Vec<_>>().join("\n"))
            }
            _ => Err(format!("unknown command {name}").into()),
        }
    }
}
