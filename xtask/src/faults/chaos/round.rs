//! The rounds of a chaos run: which failure strikes whom, and what an operator does at the same time.

use std::path::PathBuf;
use std::process::Command;
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, ensure};

use crate::faults::disk;
use crate::faults::testbed::Testbed;
use crate::sh;

pub(super) const CONTROLLERS: [&str; 3] = ["h1", "h2", "h3"];
/// A command that waits longer than this has hung. A host gives up on a lost reply to a deploy after three minutes.
const COMMAND_LIMIT: Duration = Duration::from_mins(4);

#[derive(Debug, Clone, Copy)]
enum Failure {
    Kill,
    Pause,
    CutOff,
    Restart,
    Drain,
    FullDisk,
    KillNats,
    HangNats,
}

const FAILURES: [Failure; 8] = [
    Failure::Kill,
    Failure::Pause,
    Failure::CutOff,
    Failure::Restart,
    Failure::Drain,
    Failure::FullDisk,
    Failure::KillNats,
    Failure::HangNats,
];

pub(super) struct Rounds {
    seed: u64,
    random: u64,
    manifest: PathBuf,
    count: u64,
    last_deploy: u64,
}

impl Rounds {
    pub(super) fn new(seed: u64, manifest: PathBuf) -> Self {
        Self {
            seed,
            random: seed,
            manifest,
            count: 0,
            last_deploy: 0,
        }
    }

    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// The number of the last round whose deploy was acknowledged.
    pub(super) fn last_deploy(&self) -> u64 {
        self.last_deploy
    }

    /// Draws a number below `end`, with the generator `SplitMix64`.
    fn below(&mut self, end: usize) -> usize {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.random ^ (self.random >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % end as u64) as usize
    }

    /// Runs one round, and waits until the controllers have recovered from it.
    pub(super) fn run_next(&mut self, testbed: &mut Testbed) -> anyhow::Result<()> {
        self.count += 1;
        let (failure, target) = (
            FAILURES[self.below(FAILURES.len())],
            self.below(CONTROLLERS.len()),
        );
        let [delay, lasts] =
            [self.below(400), 1_000 + self.below(11_000)].map(|ms| Duration::from_millis(ms as u64));
        let (setting, manifest) = (
            format!("--set=actors.placed.config.n={}", self.count),
            self.manifest.display().to_string(),
        );
        let args = match self.below(3) {
            0 => vec!["deploy", &manifest, &setting],
            1 => vec![
                "provider",
                "move",
                "store",
                "--to",
                CONTROLLERS[self.below(CONTROLLERS.len())],
            ],
            _ => vec!["get", "apps"],
        };
        let name = format!(
            "seed {}, round {}: {failure:?} {} for {lasts:.1?} during `{}`",
            self.seed,
            self.count,
            target + 1,
            args[0]
        );
        let mut command = Command::new(&testbed.programs.weft);
        command.args(&args).arg("--data").arg(&testbed.observer()?.data);
        let (caused, ran) = thread::scope(|scope| {
            let running = scope.spawn(|| sh::read(COMMAND_LIMIT, &mut command));
            thread::sleep(delay);
            (cause(testbed, failure, target, lasts), running.join())
        });
        // The command may fail. It must only tell the truth when it succeeds.
        match ran.ok().context("a command panicked")? {
            Ok(_) => {
                eprintln!("{name}");
                self.last_deploy = if args[0] == "deploy" {
                    self.count
                } else {
                    self.last_deploy
                };
            }
            Err(error) if error.to_string().contains("was stopped after") => return Err(error.context(name)),
            Err(error) => eprintln!(
                "{name}, which failed: {}",
                error.to_string().lines().last().unwrap_or_default()
            ),
        }
        caused.and_then(|()| testbed.wait_until_whole()).context(name)?;
        thread::sleep(Duration::from_secs(2));
        Ok(())
    }
}

/// Causes a failure of the controller or NATS server with the index `target`, and removes its cause after `lasts`.
fn cause(testbed: &mut Testbed, failure: Failure, target: usize, lasts: Duration) -> anyhow::Result<()> {
    let (name, wait) = (CONTROLLERS[target], || thread::sleep(lasts));
    match failure {
        Failure::Kill => {
            testbed.kill(name);
            wait();
            testbed.launch(name)
        }
        Failure::Pause => {
            testbed.host(name)?.pause()?;
            wait();
            testbed.host(name)?.resume()
        }
        Failure::CutOff => {
            testbed.cut(name, true);
            wait();
            testbed.cut(name, false);
            Ok(())
        }
        Failure::Restart => testbed.stop(&[name]).and_then(|()| testbed.launch(name)),
        Failure::Drain => {
            // A drain is refused while data moves.
            let drain = || testbed.weft(&["drain", name, "--move-data"]);
            let said = testbed.observer()?.wait_until("the host is drained", drain)?;
            ensure!(said.contains("can be stopped"), "the drain printed {said}");
            testbed.stop(&[name])?;
            testbed.launch(name)?;
            testbed.weft(&["uncordon", name]).map(drop)
        }
        Failure::FullDisk => {
            disk::fill(&testbed.host(name)?.data)?;
            wait();
            disk::free(&testbed.host(name)?.data)
        }
        Failure::KillNats => {
            testbed.nats[target].kill();
            wait();
            testbed.nats[target].restart()
        }
        Failure::HangNats => {
            testbed.nats[target].signal("-STOP")?;
            wait();
            testbed.nats[target].signal("-CONT")
        }
    }
}
