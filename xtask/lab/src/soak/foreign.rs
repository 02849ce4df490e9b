//! Builds components with third-party SDKs, and runs the test that writes `host/cli/tests/foreign/results.md`.

use std::process::Command;
use std::time::Duration;

use xtask::project::Project;
use xtask::{actors, sh};

use super::Finding;

const LIMIT: Duration = Duration::from_secs(60 * 60);

pub(super) fn run(project: &Project) -> anyhow::Result<Finding> {
    let folder = project.guests().with_file_name("foreign");
    let mut build = Command::new("bash");
    actors::clear_cargo_env(&mut build);
    build
        .arg(project.root().join("host/cli/tests/foreign/build.sh"))
        .arg(&folder);
    anyhow::ensure!(
        sh::foreground(LIMIT, &mut build)?.success(),
        "failed to build the components: see above"
    );
    let mut test = project.cargo();
    test.args(["xtask", "test", "--ignored", "components_of_other_sdks"])
        .env("WEFT_TEST_FOREIGN", folder.join("components"));
    let are_right = sh::foreground(LIMIT, &mut test)?.success();
    Ok(Finding::new(
        "components of other SDKs",
        "host/cli/tests/foreign/results.md",
        "right, if they are served",
        are_right,
    ))
}
