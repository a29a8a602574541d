"""The handbook's command that replaces the image's name in compose files."""

from harness.project import ROOT

ZOOKEEPER_IMAGES = [
    "zookeeper",
    "zookeeper:3.9",
    '"zookeeper:3.8.4"',
    "'zookeeper:3.9'",
    "zookeeper:${VERSION:-3.9}",
    "zookeeper:3.9@sha256:0123",
    "docker.io/library/zookeeper",
    "bitnami/zookeeper:3.9",
    "bitnamilegacy/zookeeper",
    "docker.io/bitnami/zookeeper:3.9",
    "confluentinc/cp-zookeeper:7.9.0",
]
OTHER_IMAGES = ["confluentinc/cp-kafka:7.9.0", "zookeeper-exporter", "else/zookeeper"]


def test_replaces_only_zookeeper_images(sandbox):
    page = (ROOT / "src/handbook/migration.md").read_text()
    command = next(line for line in page.splitlines() if line.startswith("sed -i.java"))
    lines = lambda images: "".join(f"    image: {image}\n" for image in images)
    file = sandbox.path / "docker-compose.yml"
    file.write_text(lines(ZOOKEEPER_IMAGES + OTHER_IMAGES))
    sandbox.run(["bash", "-c", command])
    assert file.read_text() == lines(["ferrokeeper"] * len(ZOOKEEPER_IMAGES) + OTHER_IMAGES)
