//! Runs `.ci/prerequisites` on simulated machines. Each has a `$PATH` of its own, with package managers that only
//! record how they were called.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

/// Programs that every system has.
const TOOLS: &[&str] = &[
    "cat", "chmod", "cp", "dirname", "env", "ln", "mkdir", "mktemp", "mv", "readlink", "rm", "sort", "tr",
];

/// Replacements for other programs, on the machine of an ordinary user that has only what a person must install.
const PROGRAMS: &[(&str, &str)] = &[
    ("git", ""),
    ("make", ""),
    ("cc", ""),
    ("setsid", ""),
    ("cargo", ""),
    ("cargo-nextest", ""),
    ("id", "echo 1000"),
    ("uname", "case $1 in -s) echo Linux ;; -m) echo x86_64 ;; esac"),
    // A test must not change the settings of this machine's PostgreSQL.
    ("sed", "case $1 in -ri) ;; *) exec /bin/sed \"$@\" ;; esac"),
    (
        "make-server",
        r#"mkdir -p "$2"
for program in postgres initdb psql pgbench; do
    printf '#!/bin/sh\necho "postgres (PostgreSQL) %s.1"\n' "$1" >"$2/$program"
    chmod +x "$2/$program"
done"#,
    ),
];

/// Package managers that install servers.
const APT: (&str, &str) = (
    "apt-get",
    r#"echo "apt-get $*" >>"$CALLS"
case "$*" in
    *install*' postgresql-17-plpgsql-check') mkdir "$ROOT/pg/17/lib" && : >"$ROOT/pg/17/lib/plpgsql_check.so" ;;
    *install*' postgresql'*) make-server 17 "$ROOT/pg/17/bin" ;;
esac"#,
);
const NPM: (&str, &str) = (
    "npm",
    r#"while [ "$1" != --prefix ]; do shift; done
echo "npm $3" >>"$CALLS"
case $3 in
    azurite*)
        mkdir -p "$2/node_modules/azurite"
        echo "  \"version\": \"${3##*@}\"" >"$2/node_modules/azurite/package.json" ;;
esac"#,
);
const NODE: (&str, &str) = ("node", "echo 26");
const PYTHON: (&str, &str) = ("python3", "");
const MICROMAMBA: (&str, &str) = (
    "micromamba",
    r#"while [ "$1" != --prefix ]; do shift; done
prefix=$2
shift 2
echo "micromamba $*" >>"$CALLS"
mkdir -p "$prefix"
case $4 in
    postgresql=*) version=${4#*=} && make-server "${version%%.*}" "$prefix/bin" ;;
    seaweedfs=*) mkdir "$prefix/bin" && : >"$prefix/bin/weed" ;;
esac"#,
);

struct Machine {
    root: TempDir,
}

impl Machine {
    /// A machine that also has these programs, or has them in place of the usual ones.
    fn with(programs: &[(&str, &str)]) -> Machine {
        let machine = Machine {
            root: tempfile::tempdir().unwrap(),
        };
        let project = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        for dir in ["tools", "project/.ci", "project/engine/sandbox/src/servers"] {
            fs::create_dir_all(machine.path(dir)).unwrap();
        }
        symlink(
            project.join(".ci/prerequisites").canonicalize().unwrap(),
            machine.path("project/.ci/prerequisites"),
        )
        .unwrap();
        let places = format!("{}  # all that it has\n", machine.path("pg/*/bin").display());
        fs::write(machine.path("project/engine/sandbox/src/servers/places"), places).unwrap();
        for tool in TOOLS {
            symlink(Path::new("/bin").join(tool), machine.path("tools").join(tool)).unwrap();
        }
        for (name, body) in PROGRAMS.iter().chain(programs) {
            let path = machine.path("tools").join(name);
            fs::write(&path, format!("#!/bin/sh\n{body}\n")).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
        }
        machine
    }

    fn path(&self, of: &str) -> PathBuf {
        self.root.path().join(of)
    }

    fn without(self, program: &str) -> Machine {
        fs::remove_file(self.path("tools").join(program)).unwrap();
        self
    }

    fn with_server(self, major: &str) -> Machine {
        let bin = self.path(&format!("pg/{major}/bin"));
        assert!(
            self.command("tools/make-server")
                .arg(major)
                .arg(bin)
                .status()
                .unwrap()
                .success()
        );
        self
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(self.path(program));
        command.env_clear();
        command
            .env("JDBC_JAR", "/dev/null")
            .env("PATH", self.path("tools"))
            .env("TMPDIR", self.root.path())
            .env("ROOT", self.root.path())
            .env("CALLS", self.path("calls"));
        command
    }

    /// Runs the script. Returns the exit code and its output.
    fn prepare(&self, purpose: &str) -> (i32, String) {
        let done = self.command("project/.ci/prerequisites").arg(purpose).output().unwrap();
        assert!(done.stdout.is_empty());
        (done.status.code().unwrap(), String::from_utf8(done.stderr).unwrap())
    }

    /// How package managers were called since the last look.
    fn calls(&self) -> Vec<String> {
        let calls = fs::read_to_string(self.path("calls")).unwrap_or_default();
        fs::write(self.path("calls"), "").unwrap();
        calls.lines().map(str::to_owned).collect()
    }

    /// The version of a server in `.servers`.
    fn version_of(&self, name: &str) -> String {
        let program = format!("project/.servers/{name}/bin/postgres");
        String::from_utf8(self.command(&program).output().unwrap().stdout).unwrap()
    }
}

#[test]
fn a_machine_with_a_server_needs_nothing_more_for_the_demo() {
    for major in ["14", "15", "16", "17", "18"] {
        let machine = Machine::with(&[APT, ("id", "echo 0")]).with_server(major);
        assert_eq!(machine.prepare("demo"), (0, String::new()), "{major}");
        assert_eq!(machine.calls(), [""; 0]);
    }
}

#[test]
fn make_test_needs_no_root_no_micromamba_and_no_npm() {
    let machine = Machine::with(&[PYTHON]).with_server("17");
    assert_eq!(machine.prepare("core"), (0, String::new()));
    assert_eq!(machine.version_of("own"), "postgres (PostgreSQL) 17.1\n");
}

#[test]
fn a_server_may_stand_where_only_its_user_knows() {
    let machine = Machine::with(&[]).with_server("16");
    fs::rename(machine.path("pg/16/bin"), machine.path("elsewhere")).unwrap();
    let with = |bin: &str| {
        let mut command = machine.command("project/.ci/prerequisites");
        let done = command.arg("demo").env("PG_BIN", machine.path(bin)).output().unwrap();
        (done.status.code().unwrap(), String::from_utf8(done.stderr).unwrap())
    };
    assert_eq!(with("elsewhere"), (0, String::new()));
    let (code, said) = with("pg");
    assert!(code == 2 && said.contains("/pg has no postgres"), "{said}");
}

#[test]
fn what_is_missing_is_said_in_one_line_with_the_command_of_this_system() {
    let cases = [
        (
            "apt-get",
            "run: sudo apt-get update && sudo apt-get install -y postgresql",
        ),
        ("dnf", "run: sudo dnf install -y postgresql-server postgresql-contrib"),
        (
            "zypper",
            "run: sudo zypper install -y postgresql-server postgresql-contrib",
        ),
        ("pacman", "run: sudo pacman -S --needed postgresql"),
        ("emerge", "install it with this machine's package manager"),
    ];
    for (manager, hint) in cases {
        // Versions that no node can run do not count.
        let machine = Machine::with(&[(manager, "exit 99")])
            .with_server("13")
            .with_server("19");
        let line = format!("prerequisites: missing: postgresql; {hint}\n");
        assert_eq!(machine.prepare("demo"), (2, line));
    }
    let tools = Machine::with(&[("dnf", "exit 99")]).without("git").without("cc");
    let line = "prerequisites: missing: git cc; run: sudo dnf install -y git gcc\n";
    assert_eq!(tools.prepare("demo"), (2, line.to_owned()));
    let (code, said) = Machine::with(&[]).without("cargo").prepare("demo");
    assert!(
        code == 2 && said.contains("missing: cargo; install Rust with rustup"),
        "{said}"
    );
    let (code, said) = Machine::with(&[("uname", "echo Darwin")]).prepare("demo");
    assert!(
        code == 2 && said.contains("need Linux") && said.lines().count() == 1,
        "{said}"
    );
}

#[test]
fn debian_installs_what_is_missing_without_a_question() {
    let sudo = ("sudo", r#"[ "$1" = -n ] && shift && "$@""#);
    for root in [("id", "echo 0"), sudo] {
        let machine = Machine::with(&[APT, root]);
        let (code, said) = machine.prepare("demo");
        assert_eq!(code, 0, "{said}");
        let calls = machine.calls();
        assert_eq!(calls.first().unwrap(), "apt-get update -q");
        assert_eq!(
            calls.last().unwrap(),
            "apt-get install -y -q --no-install-recommends postgresql"
        );
        assert_eq!(machine.prepare("demo"), (0, String::new()));
    }
}

#[test]
fn the_linters_get_plpgsql_check_for_the_server_of_the_machine() {
    let machine = Machine::with(&[APT, MICROMAMBA, ("id", "echo 0")]).with_server("17");
    let (code, said) = machine.prepare("lint");
    assert_eq!(code, 0, "{said}");
    assert_eq!(
        machine.calls().last().unwrap(),
        "apt-get install -y -q --no-install-recommends postgresql-17-plpgsql-check"
    );
    assert_eq!(machine.version_of("checker"), "postgres (PostgreSQL) 17.1\n");
    assert_eq!(machine.prepare("lint"), (0, String::new()));
    assert_eq!(machine.calls(), [""; 0]);
}

#[test]
fn the_linters_do_not_go_without_plpgsql_check() {
    let (code, said) = Machine::with(&[APT, MICROMAMBA]).with_server("17").prepare("lint");
    let line =
        "missing: plpgsql_check; run: sudo apt-get update && sudo apt-get install -y postgresql-17-plpgsql-check\n";
    assert!(code == 2 && said.ends_with(line), "{said}");
}

#[test]
fn tests_get_the_servers_that_the_machine_does_not_have_from_packages() {
    let machine = Machine::with(&[NPM, PYTHON, MICROMAMBA, NODE, ("openssl", ""), ("javac", "")]).with_server("17");
    let (code, said) = machine.prepare("test");
    assert_eq!(code, 0, "{said}");
    for (name, major) in [
        ("own", 17),
        ("14", 14),
        ("15", 15),
        ("17", 17),
        ("18", 18),
        ("vector", 16),
    ] {
        let version = machine.version_of(name);
        assert_eq!(version, format!("postgres (PostgreSQL) {major}.1\n"), "{name}");
    }
    let calls = machine.calls();
    let servers: Vec<&String> = calls.iter().filter(|call| call.contains("postgres")).collect();
    assert_eq!(servers.len(), 4, "{calls:?}");
    for call in servers {
        let from_conda_forge = call.starts_with("micromamba --override-channels --channel conda-forge postgresql=");
        assert!(from_conda_forge && !call.contains("=17."), "{call}");
    }
    assert_eq!(machine.prepare("test"), (0, String::new()));
    assert_eq!(machine.calls(), [""; 0]);
}

#[test]
fn an_old_node_is_refused_before_anything_is_fetched() {
    let machine = Machine::with(&[NPM, PYTHON, MICROMAMBA, ("node", "echo 22")]).with_server("17");
    let (code, said) = machine.prepare("test");
    assert!(code == 2 && said.contains("missing: Node.js 26"), "{said}");
    assert_eq!(machine.calls(), [""; 0]);
}

#[test]
fn a_server_that_no_package_brings_is_named() {
    let machine = Machine::with(&[
        NPM,
        PYTHON,
        NODE,
        ("openssl", ""),
        ("javac", ""),
        ("micromamba", "exit 1"),
    ])
    .with_server("16");
    let (code, said) = machine.prepare("test");
    let line = "conda-forge did not bring postgresql=14.23 for x86_64: put such a server into .servers/14\n";
    assert!(code == 2 && said.ends_with(line), "{said}");
    let (code, said) = machine.without("micromamba").with_server("14").prepare("test");
    let line = "prerequisites: missing: micromamba, which fetches postgresql=15.18; install it, or put such a server into .servers/15\n";
    assert_eq!((code, said.as_str()), (2, line));
}
