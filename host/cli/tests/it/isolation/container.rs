//! The memory of guests with large images in a container. The files of a cgroup are imitated, so nothing enforces their limit.

use std::process::Command;

use crate::support::command;

/// `weft` in a container with a memory limit of `limit` bytes.
pub(super) fn in_container(limit: u64) -> Command {
    weft_servers::require("namespaces");
    let script = r#"mount -t tmpfs none /sys/fs/cgroup && cd /sys/fs/cgroup && mkdir memory &&
        echo "$0" | tee memory.max > memory/memory.limit_in_bytes && exec "$@""#;
    let plain = command();

    let mut command = Command::new("unshare");
    command.args([
        "--map-root-user",
        "--mount",
        "sh",
        "-c",
        script,
        &limit.to_string(),
    ]);
    command.arg(plain.get_program());
    command.envs(plain.get_envs().filter_map(|(name, value)| Some((name, value?))));
    command
}

mod kernel {
    use futures::future::join_all;

    use super::in_container;
    use crate::support::guests::LARGE_IMAGE;
    use crate::support::{Reply, Weft, assert_all_ok, guest};

    const LIMIT_MIB: u64 = 1_024;

    fn start() -> Weft {
        let mut command = in_container(LIMIT_MIB << 20);
        command.arg("up").arg(guest(LARGE_IMAGE));
        Weft::spawn(command, tempfile::tempdir().unwrap().into())
    }

    async fn at_once(host: &Weft, count: usize, path: &str) -> Vec<Reply> {
        join_all((0..count).map(|_| host.get(path))).await
    }

    #[tokio::test]
    async fn instances_are_charged_only_for_the_pages_that_they_write() {
        let host = start();
        assert_all_ok(&at_once(&host, 300, "/?mib=1&after=3000").await);

        // The guests write at their start, or all together after the host has admitted them.
        for path in ["/?mib=40&after=4000", "/?before=2000&mib=40&after=4000"] {
            let replies = at_once(&host, 100, path).await;
            let count = |status| replies.iter().filter(|reply| reply.status == status).count();
            assert!(
                count(200) > 0 && count(200) + count(503) == 100,
                "{path}: {replies:?}"
            );

            let peak_mib = (host.memory_kib("VmHWM") - host.memory_kib("RssFile")) >> 10;
            assert!(peak_mib < LIMIT_MIB, "{path}: the host has used {peak_mib} MiB");
        }
        assert_all_ok(&at_once(&host, 10, "/?mib=40").await);
    }
}
