//! Checks the rules on every combination of image, variables, mounts and contents.

#![allow(clippy::unwrap_used)]

use std::assert_matches;

use super::*;

const OWN_DATA: &str = "/own/data";
const OWN_LOG: &str = "/own/log";
const VERSIONED: &str = "/opt/zookeeper-3.4.13/data";
const IMAGES: [Image; 3] = [Image::Official, Image::Bitnami, Image::Confluent];
/// Where users mount volumes for the data, and for the log.
const DATA_POINTS: [&str; 6] = [
    OFFICIAL_DATA,
    "/bitnami",
    CONFLUENT_DATA,
    VAR_LIB,
    DEBEZIUM_DATA,
    VERSIONED,
];
const LOG_POINTS: [&str; 3] = [OFFICIAL_LOG, CONFLUENT_LOG, DEBEZIUM_LOG];
/// The dataDir and dataLogDir of other images.
const LAYOUTS: [(&str, &str); 7] = [
    (OFFICIAL_DATA, OFFICIAL_LOG),
    (BITNAMI_DATA, BITNAMI_DATA),
    (CONFLUENT_DATA, CONFLUENT_LOG),
    (CONFLUENT_DATA, ALTINITY_LOG),
    (VAR_LIB, VAR_LIB),
    (DEBEZIUM_DATA, DEBEZIUM_LOG),
    (VERSIONED, VERSIONED),
];

#[derive(Clone, Debug)]
struct Container {
    image: Image,
    request: RequestedDirs,
    user_points: Vec<&'static str>,
    volumes: Volumes,
}

impl Container {
    fn new(
        image: Image,
        request: RequestedDirs,
        user_points: &[&'static str],
        is_plain: bool,
    ) -> Container {
        let declared = [OFFICIAL_DATA, OFFICIAL_LOG, CONFLUENT_DATA, CONFLUENT_LOG];
        let declared = declared.iter().take(if is_plain { 2 } else { 4 });
        let anonymous = declared.map(|point| (PathBuf::from(point), Backing::Anonymous));
        let mounted = user_points
            .iter()
            .map(|point| (PathBuf::from(point), Backing::UserVolume));
        let volumes = Volumes {
            mounts: Mounts(anonymous.chain(mounted).collect()),
            versioned: Vec::from_iter(user_points.contains(&VERSIONED).then(|| VERSIONED.into())),
            ..Volumes::default()
        };
        Container {
            image,
            request,
            user_points: user_points.to_vec(),
            volumes,
        }
    }

    fn choose(&self) -> Result<Directories, Refusal> {
        choose(self.image, &self.request, &self.volumes)
    }

    fn directory(&mut self, dir: impl Into<PathBuf>) -> &mut DirState {
        let identity = (1, self.volumes.states.len() as u64);
        self.volumes.states.entry(dir.into()).or_insert(DirState {
            identity,
            ..DirState::default()
        })
    }

    /// Leaves the files of a server that has run.
    fn write(&mut self, data: impl Into<PathBuf>, log: impl Into<PathBuf>) {
        let data = &mut self.directory(data).contents;
        data.has_version_dir = true;
        data.has_tree = true;
        let log = &mut self.directory(log).contents;
        log.has_version_dir = true;
        log.has_log = true;
    }

    fn outlives(&self, dir: impl AsRef<Path>) -> bool {
        self.volumes.mounts.backing(dir.as_ref()) == Backing::UserVolume
    }

    /// The next container, after `down` and `up`.
    fn replaced(&self) -> Container {
        let mut next = self.clone();
        next.volumes.states.retain(|dir, _| self.outlives(dir));
        next
    }

    fn mounts_any(&self, points: &[&str]) -> bool {
        self.user_points.iter().any(|point| points.contains(point))
    }
}

fn variables(data: Option<&str>, log: Option<&str>) -> RequestedDirs {
    RequestedDirs::Variables {
        data: data.map(PathBuf::from),
        log: log.map(PathBuf::from),
    }
}

/// All empty containers with up to three volumes of the user.
fn containers() -> Vec<Container> {
    let points = [&DATA_POINTS[..], &LOG_POINTS, &["/own"]].concat();
    let mut all = Vec::new();
    for subset in (0_u32..1 << points.len()).filter(|subset| subset.count_ones() <= 3) {
        let mounted = Vec::from_iter(
            (0..points.len())
                .filter(|i| subset >> i & 1 == 1)
                .map(|i| points[i]),
        );
        for image in IMAGES {
            for data in [None, Some(OWN_DATA), Some(CONFLUENT_DATA)] {
                for log in [None, Some(OWN_LOG), Some(OFFICIAL_LOG)] {
                    let new =
                        |is_plain| Container::new(image, variables(data, log), &mounted, is_plain);
                    all.extend([new(false), new(true)]);
                }
            }
        }
    }
    all
}

#[test]
fn data_goes_to_the_volume_that_the_user_mounted() {
    for container in containers() {
        let Ok(chosen) = container.choose() else {
            assert_eq!(
                container.choose(),
                Err(Refusal::Hidden(CONFLUENT_DATA.into()))
            );
            assert!(
                container.outlives(VAR_LIB) && !container.outlives(CONFLUENT_DATA),
                "{container:?}"
            );
            continue;
        };
        let keeps_data = container.outlives(&chosen.data.path);
        let keeps_log = container.outlives(&chosen.log.path);
        assert!(
            keeps_data || !container.mounts_any(&DATA_POINTS),
            "{container:?}"
        );
        assert!(
            keeps_log || !container.mounts_any(&LOG_POINTS),
            "{container:?}"
        );
        let warns = chosen
            .describe()
            .iter()
            .any(|line| line.starts_with("warning"));
        assert_eq!(warns, !(keeps_data && keeps_log), "{container:?}");
    }
}

#[test]
fn second_start_finds_what_the_first_wrote() {
    let paths = |chosen: Directories| [chosen.data.path, chosen.log.path];
    for mut container in containers() {
        let Ok(first) = container.choose().map(paths) else {
            continue;
        };
        let [data, log] = first.clone();
        container.write(&data, &log);
        let restarted = Container {
            request: RequestedDirs::ZooCfg { data, log },
            ..container.clone()
        };
        // Somebody has added or removed a variable of another image.
        let edited = IMAGES.map(|image| Container {
            image,
            ..container.clone()
        });
        for second in [restarted, container.replaced()].iter().chain(&edited) {
            assert_eq!(
                second.choose().map(paths).as_ref(),
                Ok(&first),
                "{second:?}"
            );
        }
    }
}

#[test]
fn nothing_starts_empty_beside_data() {
    for empty in containers() {
        let is_visible = |(data, _): &(&str, &str)| *data != VERSIONED || empty.outlives(data);
        for (data, log) in LAYOUTS.into_iter().filter(is_visible) {
            let mut container = empty.clone();
            container.write(data, log);
            let chosen = container.choose().unwrap();
            assert_eq!(
                [chosen.data.path, chosen.log.path],
                [data, log].map(PathBuf::from),
                "{container:?}"
            );

            container.request = RequestedDirs::ZooCfg {
                data: OWN_DATA.into(),
                log: log.into(),
            };
            let refusal = Refusal::BesideData {
                named: OWN_DATA.into(),
                found: data.into(),
            };
            assert_eq!(container.choose(), Err(refusal), "{container:?}");
        }
    }
}

#[test]
fn two_sets_of_data_are_refused_unless_they_are_one_volume_or_one_is_named() {
    for (first, first_log) in LAYOUTS {
        for (second, _) in LAYOUTS.into_iter().filter(|(second, _)| *second != first) {
            let mut container =
                Container::new(Image::Official, variables(None, None), &DATA_POINTS, false);
            container.write(first, first_log);
            container.directory(second).contents.has_version_dir = true;
            assert_matches!(
                container.choose(),
                Err(Refusal::Ambiguous(..)),
                "{container:?}"
            );

            let named = Container {
                request: variables(Some(first), None),
                ..container.clone()
            };
            assert_eq!(named.choose().unwrap().data.path, Path::new(first));

            *container.directory(second) = *container.directory(first);
            assert_eq!(container.choose().unwrap().data.reason, Reason::HasData);
        }
    }
}

#[test]
fn volume_for_another_purpose_is_left_alone() {
    let mut container = Container::new(
        Image::Confluent,
        variables(None, None),
        &[OFFICIAL_DATA],
        false,
    );
    container.directory(OFFICIAL_DATA).has_other_files = true;
    assert_eq!(
        container.choose().unwrap().data.path,
        Path::new(CONFLUENT_DATA)
    );
}

#[test]
fn visible_log_betrays_hidden_data() {
    let mut container = Container::new(Image::Confluent, variables(None, None), &[VAR_LIB], false);
    container.directory(ALTINITY_LOG).contents.has_log = true;
    assert_eq!(
        container.choose(),
        Err(Refusal::Hidden(CONFLUENT_DATA.into()))
    );
}
