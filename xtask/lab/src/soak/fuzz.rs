//! Fuzzes everything that reads untrusted input.
//!
//! libFuzzer runs the pure readers and stores inputs that reach new code in `target/fuzz/corpus`, which starts with
//! files of the repository. Coverage also works on the stable toolchain; only the sanitizers would need nightly, and
//! they find little in code without `unsafe`. The host's own tests send damaged requests to its servers, for longer
//! than in a normal run. `xtask/internals/fuzzing.md` says how to reproduce a crash.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, bail};
use xtask::project::Project;
use xtask::{actors, sh};

/// The limit allows for an optimized build from scratch.
const BUILD_LIMIT: Duration = Duration::from_secs(60 * 60);
/// How much longer than its given duration a target may take: for its last input, and for reading the corpus.
const SLACK: Duration = Duration::from_secs(5 * 60);
/// Maximum time for one input in seconds. A hang is a finding.
const INPUT_SECONDS_MAX: u32 = 10;
/// Maximum memory for one input in MiB. Exceeding it is a finding, too.
const INPUT_MIB_MAX: u32 = 1_024;
/// The approximate number of request batches that the host's tests process per second.
const BATCHES_PER_SECOND: u64 = 2;

/// The compiler flags of `cargo fuzz`, except for the sanitizer.
const FLAGS: &str = "--cfg fuzzing -Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 \
    -Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table \
    -Cllvm-args=-sanitizer-coverage-trace-compares -Ccodegen-units=1";

struct Target {
    /// The crate's folder. Its subfolder `fuzz/` is a separate workspace.
    krate: &'static str,
    name: &'static str,
    /// Files, or folders of files, with which the corpus starts.
    seeds: &'static [&'static str],
}

const TARGETS: &[Target] = &[
    Target {
        krate: "compose",
        name: "manifest",
        seeds: &[
            "compose/tests/bad",
            "compose/tests/shop.yaml",
            "actors/examples/shop/app.yaml",
        ],
    },
    Target {
        krate: "compose",
        name: "texts",
        seeds: &["compose/fuzz/seeds/texts.lines"],
    },
    Target {
        krate: "lattice",
        name: "codec",
        // An input consists of a type and a value, and no file has both.
        seeds: &[],
    },
    Target {
        krate: "lattice",
        name: "envelope",
        seeds: &["lattice/tests/golden"],
    },
    Target {
        krate: "lattice",
        name: "messages",
        seeds: &["lattice/tests/golden"],
    },
    Target {
        krate: "lattice",
        name: "subject",
        seeds: &[],
    },
];

/// Runs each target for its share of `budget`, and then the host's tests for one more share.
///
/// # Errors
/// Fails at the first input that makes a target panic, hang or exceed a limit; the error has the command that
/// reproduces it.
pub(crate) fn run(project: &Project, budget: Duration) -> anyhow::Result<()> {
    let folder = project.root().join("target/fuzz");
    let machine = machine()?;
    let programs = folder.join(&machine).join("release");
    for krate in ["compose", "lattice"] {
        build(project, krate, &folder, &machine)?;
    }
    let share = budget / (TARGETS.len() as u32 + 1);
    for target in TARGETS {
        let Target { krate, name, seeds } = target;
        let corpus = folder.join("corpus").join(name);
        fs::create_dir_all(&corpus)?;
        for seed in *seeds {
            add_to_corpus(&project.root().join(seed), &corpus)?;
        }
        let crashes = folder.join("crashes");
        fs::create_dir_all(&crashes)?;
        let program = programs.join(name);
        let mut fuzzer = Command::new(&program);
        fuzzer
            .arg(&corpus)
            .arg(format!("-max_total_time={}", share.as_secs().max(1)));
        fuzzer
            .arg(format!("-timeout={INPUT_SECONDS_MAX}"))
            .arg(format!("-rss_limit_mb={INPUT_MIB_MAX}"));
        fuzzer.arg(format!("-artifact_prefix={}/{name}-", crashes.display()));
        let what = format!("Fuzzing {krate}: {name}, for {} s", share.as_secs());
        sh::run(
            &what,
            share + SLACK,
            fuzzer.args(["-print_final_stats=1", "-verbosity=0"]),
        )
        .with_context(|| {
            format!(
                "to repeat it: {} {}/{name}-...",
                program.display(),
                crashes.display()
            )
        })?;
        let kept = fs::read_dir(&corpus)?.count();
        eprintln!("  nothing found; {kept} inputs in {}", corpus.display());
    }
    requests(project, share)
}

/// Runs the host's tests that send damaged requests, with as many requests as fit into `share`.
fn requests(project: &Project, share: Duration) -> anyhow::Result<()> {
    actors::run(project, &["callee", "caller", "echo"])?;
    let tests = ["test", "--package", "weft", "--test", "it"];
    let mut build = project.cargo();
    build.args(tests).arg("--no-run");
    sh::run("Building the host's tests", BUILD_LIMIT, &mut build)?;
    let batches = (share.as_secs() * BATCHES_PER_SECOND).max(1);
    let mut test = project.cargo();
    test.args(tests).args(["fuzz::", "--", "--test-threads=2"]);
    test.env("PROPTEST_CASES", batches.to_string());
    let what = format!("Sending {batches} batches of damaged requests of each kind to a host");
    // The speed depends on the machine.
    sh::run(&what, share * 4 + SLACK, &mut test)
}

fn build(project: &Project, krate: &str, target: &Path, machine: &str) -> anyhow::Result<()> {
    let workspace = project.root().join(krate).join("fuzz");
    let lock = workspace.join("Cargo.lock");
    if !lock.exists() {
        // Fuzzes the same versions of dependencies that are shipped.
        fs::copy(project.root().join("Cargo.lock"), &lock)?;
    }
    let mut cargo = project.cargo();
    cargo
        .current_dir(&workspace)
        .env("CARGO_TARGET_DIR", target)
        .env("RUSTFLAGS", FLAGS);
    // With an explicit target, build scripts and macros are compiled without the flags.
    cargo.args(["build", "--release", "--bins", "--target", machine]);
    sh::run(
        &format!("Building the fuzz targets of {krate}"),
        BUILD_LIMIT,
        &mut cargo,
    )
}

fn machine() -> anyhow::Result<String> {
    let about = sh::read(SLACK, Command::new("rustc").arg("-vV"))?;
    let host = about.lines().find_map(|line| line.strip_prefix("host: "));
    Ok(host.context("rustc did not print its host target")?.to_owned())
}

/// Copies a seed file, or all files of a folder, into the corpus. `.hex` files are decoded, and each line of a `.lines`
/// file becomes a file.
fn add_to_corpus(seed: &Path, corpus: &Path) -> anyhow::Result<()> {
    if seed.is_dir() {
        let files: Vec<PathBuf> = fs::read_dir(seed)?
            .map(|file| Ok(file?.path()))
            .collect::<anyhow::Result<_>>()?;
        return files.iter().try_for_each(|file| add_to_corpus(file, corpus));
    }
    let name = seed
        .file_name()
        .context("a seed is a file")?
        .to_string_lossy()
        .into_owned();
    let bytes = fs::read(seed).with_context(|| format!("failed to read the seed {}", seed.display()))?;
    match seed.extension().and_then(|extension| extension.to_str()) {
        Some("hex") => fs::write(corpus.join(name), from_hex(&String::from_utf8(bytes)?)?)?,
        Some("lines") => {
            for (at, line) in String::from_utf8(bytes)?.lines().enumerate() {
                fs::write(corpus.join(format!("{name}-{at}")), line)?;
            }
        }
        _ => fs::write(corpus.join(name), bytes)?,
    }
    Ok(())
}

fn from_hex(text: &str) -> anyhow::Result<Vec<u8>> {
    let digits = text
        .lines()
        .flat_map(|line| line.split('#').next().unwrap_or_default().chars());
    let digits: String = digits.filter(|c| !c.is_whitespace()).collect();
    if !digits.is_ascii() || !digits.len().is_multiple_of(2) {
        bail!("`{digits}` is not a sequence of bytes in hex");
    }
    let byte = |at: usize| Ok(u8::from_str_radix(&digits[at..at + 2], 16)?);
    (0..digits.len()).step_by(2).map(byte).collect()
}
