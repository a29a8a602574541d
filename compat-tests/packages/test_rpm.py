"""What the RPM says about itself, and the packages for aarch64. test_install.py installs the RPM."""

import pytest

from packages.kinds import base_system, build

pytestmark = [pytest.mark.extended, pytest.mark.go, pytest.mark.rpm, pytest.mark.xdist_group("debian")]

# Answers the three commands that docker/package/build runs. test_arm.py has the real program, which takes an hour.
FOREIGN_PROGRAM = r"""
#include <stdio.h>
#include <unistd.h>
int main(int count, char **words) {
  if (words[1][0] == 'm') return chdir(words[2]) || !fopen("ferrokeeper.1", "w");
  puts("ferrokeeper 1.2.3");
}
"""


def query(sandbox, file, fields):
    return sandbox.run(["rpm", "--query", "--package", "--queryformat", fields, file]).stdout


def entries(sandbox, file):
    """The permissions of each path in an RPM."""
    return dict(line.split() for line in query(sandbox, file, "[%{FILENAMES} %{FILEMODES:perms}\n]").splitlines())


def test_has_the_files_of_the_debian_package(sandbox, packages):
    listing = sandbox.run(["dpkg-deb", "--contents", packages.file("deb")]).stdout
    listing = listing.replace(" ./lib/", " ./usr/lib/").replace("/vendor-completions", "/site-functions")
    debian = {words[5][1:]: words[0] for words in map(str.split, listing.splitlines()) if words[0][0] != "d"}
    rpm = {path: mode for path, mode in entries(sandbox, packages.file("rpm")).items() if mode[0] != "d"}
    # Linux ignores the permissions of a link.
    for files in (debian, rpm):
        assert files.pop("/usr/lib/ferrokeeper/bin/java")[0] == "l"
    assert rpm == debian


def test_owns_no_directory_of_the_system_or_with_data(sandbox, packages):
    """rpm refuses a package that has another mode for a directory than the system's own package has."""
    directories = [path for path, mode in entries(sandbox, packages.file("rpm")).items() if mode[0] == "d"]
    assert directories
    assert [path for path in directories if not (path.startswith("/usr/") and "/ferrokeeper" in path)] == []


@pytest.mark.parametrize(("glibc", "is_accepted"), [("2.17", False), ("2.36", True)])
def test_needs_the_c_library_of_its_program(sandbox, packages, glibc, is_accepted):
    install = ["rpm", "--install", "--test", "--dbpath", sandbox.directory("database")]
    done = sandbox.run([*install, base_system(sandbox, glibc), packages.file("rpm")], check=False)
    assert (done.returncode == 0, "glibc >= 2." in done.stderr) == (is_accepted, not is_accepted), done.stderr


@pytest.mark.aarch64
def test_packages_have_the_architecture_of_their_program(sandbox):
    program = sandbox.path / "foreign"
    sandbox.run(["aarch64-linux-gnu-gcc", "-x", "c", "-o", program, "-"], input=FOREIGN_PROGRAM)
    made = build(sandbox, program)

    names = ["ferrokeeper-1.2.3-1.aarch64.rpm", "ferrokeeper-1.2.3-linux-aarch64.tar.gz", "ferrokeeper_1.2.3_arm64.deb"]
    assert sorted(file.name for file in made.directory.iterdir()) == names
    assert query(sandbox, made.file("rpm"), "%{ARCH}") == "aarch64"
    assert sandbox.run(["dpkg-deb", "--field", made.file("deb"), "Architecture"]).stdout == "arm64\n"
    # Like the program that ships, this one does not load the C++ library.
    assert "libstdc++" not in query(sandbox, made.file("rpm"), "[%{REQUIRES}\n]")
    assert "libstdc++" not in sandbox.run(["dpkg-deb", "--field", made.file("deb"), "Depends"]).stdout
    sandbox.run(["sh", "-c", 'rpm2archive - < "$0" | tar -xz', made.file("rpm")])
    assert (sandbox.path / "usr/bin/ferrokeeper").read_bytes() == program.read_bytes()
