//! Tells the binary from which commit it is built. Without a git repository, `WEFT_COMMIT` names the commit.

use std::path::Path;
use std::process::Command;

fn main() -> std::io::Result<()> {
    println!("cargo::rerun-if-env-changed=WEFT_COMMIT");
    let commit = std::env::var("WEFT_COMMIT").ok().or_else(checked_out);
    println!(
        "cargo::rustc-env=WEFT_COMMIT={}",
        commit.as_deref().unwrap_or("unknown")
    );
    let variable = |name| std::env::var(name).map_err(std::io::Error::other);
    // The loader would relocate an unoptimized binary for longer than most commands take, and tests start it thousands of times.
    if variable("PROFILE")? == "debug" && variable("TARGET")?.ends_with("linux-gnu") {
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }
    Ok(())
}

fn checked_out() -> Option<String> {
    // Each commit and each checkout writes one of these.
    let branch = git(&["symbolic-ref", "--quiet", "HEAD"]);
    for name in ["HEAD", "logs/HEAD"].into_iter().chain(branch.as_deref()) {
        if let Some(path) = git(&["rev-parse", "--git-path", name]).filter(|path| Path::new(path).exists()) {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    // A source archive may have been unpacked inside another project's repository.
    git(&["ls-files", "--error-unmatch", "build.rs"])?;
    git(&["rev-parse", "--short=8", "HEAD"])
}

fn git(args: &[&str]) -> Option<String> {
    let output = Command::new("git").args(args).output().ok()?;
    output
        .status
        .success()
        .then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
