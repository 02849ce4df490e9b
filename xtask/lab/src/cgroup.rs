//! A limit on the memory of a host, as a container has it. Making one requires root.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Context as _;

/// Two nested cgroups, like a pod and its container. The outer cgroup sets the limit, and the inner cgroup contains the
/// host.
pub(crate) struct Cgroup {
    outer: PathBuf,
    peak: &'static str,
}

impl Cgroup {
    pub(crate) fn make(limit_mib: u64) -> anyhow::Result<Self> {
        let v1 = Path::new("/sys/fs/cgroup/memory");
        let (root, limit, peak) = if v1.exists() {
            (v1, "memory.limit_in_bytes", "memory.max_usage_in_bytes")
        } else {
            (Path::new("/sys/fs/cgroup"), "memory.max", "memory.peak")
        };
        let this = Self {
            outer: root.join(format!("weft-soak-{}", std::process::id())),
            peak,
        };
        let made = fs::create_dir_all(this.inner())
            .and_then(|()| fs::write(this.outer.join(limit), (limit_mib << 20).to_string()));
        made.with_context(|| {
            let outer = this.outer.display();
            format!("failed to make the cgroup {outer} with a limit of memory: run this part as root")
        })?;
        Ok(this)
    }

    /// Runs `program` in this cgroup.
    pub(crate) fn command(&self, program: &Path) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", r#"echo $$ >"$0" && exec "$@""#]);
        command.arg(self.inner().join("cgroup.procs")).arg(program);
        command
    }

    fn inner(&self) -> PathBuf {
        self.outer.join("host")
    }

    pub(crate) fn peak_mib(&self) -> anyhow::Result<u64> {
        let text = fs::read_to_string(self.outer.join(self.peak))?;
        Ok(text.trim().parse::<u64>()? >> 20)
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        // The kernel needs a moment to notice that the host has exited.
        for _ in 0..50 {
            if fs::remove_dir(self.inner()).is_ok() {
                let _ = fs::remove_dir(&self.outer);
                return;
            }
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}
