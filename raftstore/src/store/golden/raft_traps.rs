//! Golden scripts that lead raft-rs into its traps (`docs/internals/raft-rs.md`), and the commands that they need.

use std::{collections::BTreeSet, error::Error, fmt::Write};

use goldenscript::{ArgumentConsumer, Command, Context, Runner};
use proto::{Batch, Cf, wire::RaftMessage};
use test_each_file::test_each_path;

use super::{Outcome, Script, kind, parsed, replica, store};
use crate::{Event, effect::ProposeRequest};

test_each_path! { in "raftstore/testscripts/raft_traps" as scripts => |path: &std::path::Path| {
    goldenscript::run(&mut TrapScript::default(), path).expect("the script runs");
} }

#[derive(Default)]
struct TrapScript(Script);

impl Runner for TrapScript {
    type Command = Command;

    fn run(&mut self, command: &Command, context: &Context) -> Result<String, Box<dyn Error>> {
        let script = &mut self.0;
        let mut args = command.consume_args();
        match command.name.as_str() {
            "deliver-copies" => script.deliver_copies()?,
            "deliver-reversed" => script.deliver_reversed(&mut args)?,
            "fill-large" => script.fill_large(&mut args)?,
            "watch-appends" => script.watch_appends()?,
            _ => return script.run(command, context),
        }

        args.reject_next()?;
        Ok(std::mem::take(&mut script.output))
    }
}

impl Script {
    /// `deliver-copies` delivers the delayed messages, and keeps them for a second delivery.
    fn deliver_copies(&mut self) -> Outcome {
        for (_, to, message) in self.delayed.1.clone() {
            self.turn(to.0, vec![Event::Received(vec![message])])?;
        }
        Ok(())
    }

    /// `deliver-reversed s1` ends the delay, and gives store 1 all delayed messages in one turn, the newest first.
    fn deliver_reversed(&mut self, args: &mut ArgumentConsumer<'_>) -> Outcome {
        let id = store(args.next_pos().ok_or("a store")?)?;
        self.delayed.0.clear();
        let messages = self.delayed.1.drain(..).rev().map(|(_, _, message)| message).collect();
        self.turn(id, vec![Event::Received(messages)])
    }

    /// `fill-large s1 r1 entries=10 kib=100` commits that many entries of that size, without output.
    fn fill_large(&mut self, args: &mut ArgumentConsumer<'_>) -> Outcome {
        let (id, region) = replica(args)?;
        let target = self.target(region)?;
        let bytes = args.take_key("kib").ok_or("how large")?.parse::<usize>()? << 10;

        for _ in 0..args.take_key("entries").ok_or("how many")?.parse::<u64>()? {
            let mut batch = Batch::default();
            batch.put(Cf::Data, "a".into(), vec![7; bytes].into());
            let Batch { ops, fullest_disk } = batch;
            let ticket = self.ticket();
            self.turn(id, vec![Event::Propose(ProposeRequest { ticket, target, ops, bytes, fullest_disk })])?;
            self.settle()?;
        }
        self.output.clear();
        Ok(())
    }

    /// `watch-appends` settles, and prints the sizes of the appends with entries that were delayed or are sent meanwhile.
    fn watch_appends(&mut self) -> Outcome {
        let size = |message: &RaftMessage| (parsed(message).entries.len(), message.message.len() >> 10);
        let mut sizes = BTreeSet::new();
        self.delayed.0.insert("MsgAppend".into());
        self.settle()?;

        while let Some((_, to, message)) = self.delayed.1.pop_front() {
            assert_eq!(kind(&message), "MsgAppend", "nothing else may be delayed");
            sizes.insert(size(&message));
            self.turn(to.0, vec![Event::Received(vec![message])])?;
            self.settle()?;
        }
        self.delayed.0.clear();

        for (entry_count, kib) in sizes.into_iter().filter(|(entry_count, _)| *entry_count > 0) {
            writeln!(self.output, "appends of {entry_count} entries and {kib} KiB")?;
        }
        Ok(())
    }
}
