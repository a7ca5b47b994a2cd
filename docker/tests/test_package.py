"""The Debian package, on a machine with systemd and PostgreSQL. The steps are those of docs/operate/install.md."""

import os
import re
import unittest

from machine import DOCKER, PATIENCE, PROJECT, SCRATCH, VISITS, run, until

# `make test-install` names the released programs. Without them the present ones play their part.
RELEASED = os.environ.get("SYNAPSE_RELEASED_PROGRAMS", SCRATCH / "programs")
SET_UP, CREATE, ARCHIVE, BACKUPS, TAKE_OVER, REMOVE = re.findall(r"```bash\n(.*?)```", (PROJECT / "docs/operate/install.md").read_text(), re.S)
# systemd needs to write to the container's own control group.
BOOT = """
mount -t tmpfs cgroups /sys/fs/cgroup && mount -t cgroup2 cgroups /sys/fs/cgroup
exec /lib/systemd/systemd --unit=multi-user.target systemd.mask=systemd-binfmt.service systemd.mask=systemd-sysctl.service
"""
# Two nodes as the released manual sets them up. n1 uses the paths of its example.
BY_HAND = """
cd /tmp
/released/synapsectl cert init --dir ca --cluster main
for node in '1 2 /etc/synapse /var/lib/synapse/n1' '2 1 /srv/n2 /srv/n2/data'; do
    read -r i peer etc data <<<"$node"
    pg_createcluster 15 n$i --port 544$i --start -o wal_level=logical -o track_commit_timestamp=on
    runuser -u postgres -- createdb -p 544$i app
    /released/synapsectl cert issue --ca-dir ca --out-dir $etc --node n$i
    cp ca/ca.crt $etc/
    echo secret >$etc/token
    cat >$etc/synapse.toml <<TOML
node = { name = "n$i", data-dir = "$data" }
postgres = { dsn = "host=/var/run/postgresql port=544$i user=postgres dbname=app" }
cluster = { name = "main", listen = "127.0.0.1:74${i}1", join = ["127.0.0.1:74${peer}1"] }
api = { listen = "127.0.0.1:74${i}2", token-file = "$etc/token" }
tls = { ca = "$etc/ca.crt", certificate = "$etc/node.crt", key = "$etc/node.key" }
TOML
    mkdir -p $data
    chown -R postgres $etc $data
    systemd-run --unit by-hand-$i --uid postgres /released/synapsed --config $etc/synapse.toml
done
"""


def setUpModule():
    for version in "1", "2":
        built = run(PROJECT / "bin/debian/build", SCRATCH / "programs", SCRATCH / "packages", version, env={"DPKG_DEB_COMPRESSOR_TYPE": "none"})
        os.rename(built, SCRATCH / f"packages/{version}.deb")


def sh(script, **options):
    return run("docker", "exec", "machine", "bash", "-e", "-o", "pipefail", "-c", script, **options)


def sql(port, statement):
    return run("docker", "exec", "--user=postgres", "machine", "psql", f"--port={port}", "-qAt", "app", "-c", statement)


class Package(unittest.TestCase):
    def setUp(self):
        run("docker", "run", "--detach", "--name=machine", "--network=none", "--cap-add=SYS_ADMIN", "--cgroupns=private",
            "--security-opt=apparmor=unconfined", "--tmpfs=/run", "--env=container=docker", "--stop-signal=RTMIN+3",
            f"--volume={SCRATCH}/packages:/packages:ro", f"--volume={RELEASED}:/released:ro", "server", "sh", "-ec", BOOT)
        self.addCleanup(run, "docker", "rm", "--force", "machine")
        until(lambda: sh("systemctl is-active multi-user.target"))

    def test_it_is_installed_started_upgraded_and_purged(self):
        sh("pg_createcluster 15 main --start; runuser -u postgres -- createdb app; apt-get install --yes /packages/1.deb")
        sh(SET_UP)
        self.assertIn("as the daemon's user", sh("synapsed --config /etc/synapse/synapse.toml create", code=2))
        sh(CREATE + ARCHIVE)
        self.assertEqual(sh("systemd-analyze verify --man=no synapsed.service wal-archive@main.service 2>&1"), "")
        self.assertIn("NODE", sh("zcat /usr/share/man/man1/synapsectl-node-drain.1.gz"))
        complete = "COMP_WORDS=(synapsectl ba) COMP_CWORD=1; _synapsectl synapsectl ba synapsectl; echo $COMPREPLY"
        self.assertEqual(sh(f"source /usr/share/bash-completion/completions/synapsectl; {complete}"), "backup")
        until(lambda: sql(5432, "SELECT count(*) FROM pg_replication_slots WHERE active") == "2")

        def processes():
            return set(sh("systemctl show --value --property=MainPID synapsed wal-archive@main").split())

        before = processes()
        sh("systemctl reload synapsed; systemctl restart postgresql@15-main")
        sh(f"synapsectl health --wait={PATIENCE}s")
        self.assertEqual(processes(), before)
        self.assertNotIn("ERROR", sh("journalctl --unit=synapsed --unit=wal-archive@main"))
        sh(f"apt-get install --yes /packages/2.deb; synapsectl health --wait={PATIENCE}s")
        self.assertFalse(processes() & (before | {"0"}))
        sh(f"systemctl kill --signal=KILL synapsed; synapsectl health --wait={PATIENCE}s")
        sql(5432, f"{VISITS}; INSERT INTO visits (place) VALUES ('saved')")
        sh("systemctl stop wal-archive@main\n" + BACKUPS)
        self.assertEqual(sql(5433, "SELECT place FROM visits"), "saved")
        sh(REMOVE)
        self.assertEqual(sql(5432, "SELECT count(*) FROM pg_replication_slots"), "0")
        self.assertEqual(sh("find /etc /usr /var/lib -path /var/lib/postgresql -prune -false -o -name '*synapse*' -o -name 'wal-archive*'"), "")

    def test_it_takes_over_a_node_that_was_installed_by_hand_and_a_purge_keeps_its_data(self):
        sh(BY_HAND)
        until(lambda: sh("/released/synapsectl --config /etc/synapse/synapse.toml wait"))
        write = "INSERT INTO visits (place) VALUES ('here')"
        for port in 5441, 5442:
            sql(port, f"SET synapse.ddl TO alone; {VISITS}; {write}")
        sh("systemctl stop by-hand-1; apt-get install --yes /packages/2.deb")
        for port in 5441, 5442:
            sql(port, write)
        sh(TAKE_OVER)
        sql(5441, write)
        until(lambda: sh("synapsectl wait; synapsectl verify"))
        self.assertEqual(sql(5442, "SELECT count(*) FROM visits"), "5")
        self.assertIn("/var/lib/synapse holds files of yours", sh("apt-get purge --yes synapsedb 2>&1"))
        sh("test -s /var/lib/synapse/n1/node.json; ! systemctl is-active synapsed")


class Scripts(unittest.TestCase):
    def test_shellcheck_finds_nothing(self):
        run("shellcheck", DOCKER / "up", DOCKER / "tests/run", *DOCKER.glob("image/*"), *PROJECT.glob("bin/debian/[bp]*"))
