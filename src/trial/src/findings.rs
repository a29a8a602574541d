//! What a trial has found so far, and the verdict that follows.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};

use base::ids::Zxid;
use base::named_enum;
use capture::Obstacle;
use serde::{Serialize, Serializer};

/// Further differences of one kind are only counted.
const EXAMPLES_MAX: usize = 5;
/// A verdict of "ready" allows one response, event or client that was not compared for this many
/// that were.
pub(crate) const UNCHECKED_PART: u64 = 9;
const RESPONSES_MIN: u64 = 100;

named_enum! {
    /// From the best to the worst. The worst that applies is given.
    pub(crate) enum Verdict {
        Ready = "ready",
        ReadyAfterSteps = "ready after these steps",
        Inconclusive = "inconclusive",
        NotReady = "not ready",
        Differs = "differs",
    }
}

impl Verdict {
    /// Code 2 stands for wrong arguments, as with every command.
    pub(crate) fn exit_code(self) -> u8 {
        match self {
            Verdict::Ready | Verdict::ReadyAfterSteps => 0,
            Verdict::Differs => 1,
            Verdict::NotReady => 3,
            Verdict::Inconclusive => 4,
        }
    }
}

named_enum! {
    /// What is compared.
    pub(crate) enum Subject {
        Installation = "installation",
        Digests = "digests",
        Snapshots = "snapshots",
        Clients = "clients",
        Connections = "connections",
        Responses = "responses",
        Events = "events",
    }
}

named_enum! {
    /// Why something was not compared.
    pub(crate) enum Unchecked {
        NoJvm = "the flags of a JVM that is not running, or not visible to this user",
        SilentMember = "a member that does not report its version on a plain port",
        NoConf = "the settings of a member that does not allow conf",
        NoDigest = "Java logged no digest",
        Fuzzy = "written during the snapshot that the replay began with",
        LogGap = "the log has a gap before that snapshot",
        OtherMember = "at a member of which the capture has no traffic",
        NotCaptured = "connected now, but not at the end of the capture",
        Idle = "sent only pings",
        Tls = "TLS",
        LostPackets = "packets are missing from the capture",
        Unanswered = "the connection or the capture ended first",
        OutsideFiles = "older or newer than this server's logs",
        OtherRequest = "the log has another request at that zxid: is the capture from this ensemble?",
        Late = "captured long after responses with later zxids",
        Identity = "the client uses SASL, or may have logged in outside the capture",
        EarlierState = "the capture lacks the beginning of the watch or the session",
        ServerState = "depends on the server's sessions, load or membership",
        Quota = "at a hard quota, where the result depends on timing",
    }
}

named_enum! {
    /// A difference that the handbook lists, named by what the operator should do.
    pub(crate) enum Deliberate {
        NeedsRead = "grant READ to the clients that use exists or watches without that permission",
        MayNeedRead = "check that these clients have READ, which exists will need",
        MultiReadLimit = "raise multiRead.maxOps or multiRead.maxResponseBytes",
        EphemeralLimit = "keep the ephemerals of a session within `ferrokeeper help limits`",
        Extensions = "set clickhouse.extensions=false, unless ClickHouse should use Keeper's extensions",
    }
}

named_enum! {
    /// A difference in which ZooKeeper is at fault, and which asks nothing of the operator.
    pub(crate) enum JavaFault {
        ContainerDigest = "it logs wrong digests after a create or create2 with the container flag",
        NotEmpty = "it refuses a delete with NotEmpty just after the session of the last child has ended",
        NoConfig = "3.4 has no /zookeeper/config",
        ReplacedWatch = "before 3.9 a persistent watch replaces a recursive one, whose events are lost",
    }
}

/// The result of one comparison.
#[derive(Debug, PartialEq)]
pub(crate) enum Outcome {
    Equal,
    /// Names the part that differs.
    Differs(String),
    Deliberate(Deliberate),
    JavaFault(JavaFault),
    Unchecked(Unchecked),
}

/// Where a difference occurred.
#[derive(Default, Serialize)]
pub(crate) struct Location {
    #[serde(serialize_with = "hexadecimal")]
    pub zxid: Zxid,
    pub operation: String,
    pub path: String,
    pub client: Option<SocketAddr>,
}

#[derive(Serialize)]
pub(crate) struct Difference {
    #[serde(flatten)]
    pub location: Location,
    pub what: String,
}

/// The outcomes for one subject.
#[derive(Default, Serialize)]
pub(crate) struct Tally {
    pub equal: u64,
    pub different: u64,
    pub deliberate: u64,
    pub java_faults: u64,
    pub unchecked: BTreeMap<Unchecked, u64>,
}

#[derive(Default, Serialize)]
pub(crate) struct Findings {
    pub counts: BTreeMap<Subject, Tally>,
    /// The first differences of each kind.
    pub differences: Vec<Difference>,
    /// The number of differences for each [`Difference::what`].
    pub kinds: BTreeMap<String, usize>,
    pub java_faults: BTreeMap<JavaFault, Vec<Location>>,
    pub deliberate: BTreeMap<Deliberate, Vec<Location>>,
    /// What would make the switch fail, for a server or for a client.
    pub blockers: Vec<String>,
    /// What keeps the trial from telling.
    pub doubts: Vec<String>,
    /// What else the operator should do before the switch.
    pub steps: Vec<String>,
    /// The number of requests from each host.
    pub clients: BTreeMap<IpAddr, u64>,
    /// The largest number of watches that the captured connections had at once.
    #[serde(skip)]
    pub peak_watches: usize,
}

impl Tally {
    fn compared(&self) -> u64 {
        self.equal + self.different + self.deliberate + self.java_faults
    }

    /// Whether too much was not compared, for other reasons than the `excused` one.
    fn is_incomplete(&self, excused: Option<Unchecked>) -> bool {
        let missed = self
            .unchecked
            .iter()
            .filter(|(why, _)| Some(**why) != excused);
        missed.map(|(_, count)| count).sum::<u64>() > self.compared() / UNCHECKED_PART
    }
}

impl Findings {
    pub(crate) fn record(
        &mut self,
        subject: Subject,
        outcome: Outcome,
        locate: impl FnOnce() -> Location,
    ) {
        let tally = self.tally(subject);
        match outcome {
            Outcome::Equal => tally.equal += 1,
            Outcome::Unchecked(why) => self.skip(subject, why, 1),
            Outcome::Differs(what) => {
                tally.different += 1;
                let count = self.kinds.entry(what.clone()).or_default();
                *count += 1;
                if *count <= EXAMPLES_MAX {
                    let location = locate();
                    self.differences.push(Difference { location, what });
                }
            }
            Outcome::JavaFault(fault) => {
                tally.java_faults += 1;
                add_example(self.java_faults.entry(fault).or_default(), locate);
            }
            Outcome::Deliberate(kind) => {
                if kind == Deliberate::MayNeedRead {
                    self.skip(subject, Unchecked::Identity, 1);
                } else {
                    tally.deliberate += 1;
                }
                add_example(self.deliberate.entry(kind).or_default(), locate);
            }
        }
    }

    pub(crate) fn skip(&mut self, subject: Subject, why: Unchecked, count: usize) {
        if count > 0 {
            *self.tally(subject).unchecked.entry(why).or_default() += count as u64;
        }
    }

    pub(crate) fn tally(&mut self, subject: Subject) -> &mut Tally {
        self.counts.entry(subject).or_default()
    }

    pub(crate) fn has_compared(&self, subject: Subject) -> bool {
        self.counts
            .get(&subject)
            .is_some_and(|tally| tally.compared() > 0)
    }

    pub(crate) fn step(&mut self, text: impl Into<String>) {
        self.steps.push(text.into());
    }

    pub(crate) fn doubt(&mut self, text: impl Into<String>) {
        self.doubts.push(text.into());
    }

    pub(crate) fn block(&mut self, text: impl Into<String>) {
        self.blockers.push(text.into());
    }

    /// Adds a doubt if too little of the traffic was compared for the verdict "ready".
    pub(crate) fn check_coverage(&mut self) {
        let is_incomplete = self.counts.iter().any(|(subject, tally)| match subject {
            Subject::Connections => tally.is_incomplete(None),
            Subject::Responses => tally.is_incomplete(None) || tally.compared() < RESPONSES_MIN,
            Subject::Events => tally.is_incomplete(Some(Unchecked::Unanswered)),
            _ => false,
        });

        let lacks_logins = self.counts.get(&Subject::Responses).is_some_and(|tally| {
            let unknown = tally.unchecked.get(&Unchecked::Identity);
            unknown.is_some_and(|count| *count > tally.compared() / UNCHECKED_PART)
        });

        if lacks_logins {
            self.doubt(
                "capture the clients' logins, on which too many responses depend: begin a new capture, make the clients \
                 reconnect at once, and let them work for a while. Test clients with Kerberos yourself. See \
                 `ferrokeeper help migration the-trial-lacks-the-logins`",
            );
        } else if !self.has_compared(Subject::Responses) {
            self.doubt("repeat the trial with a recent --capture of the plain client port: no response could be compared");
        } else if is_incomplete {
            self.doubt("capture for longer, and while clients connect, or test the clients whose traffic was not compared");
        }
    }

    pub(crate) fn verdict(&self) -> Verdict {
        let of_lists = if !self.differences.is_empty() {
            Verdict::Differs
        } else if !self.blockers.is_empty() {
            Verdict::NotReady
        } else if !self.doubts.is_empty() {
            Verdict::Inconclusive
        } else if !self.steps.is_empty() {
            Verdict::ReadyAfterSteps
        } else {
            Verdict::Ready
        };

        self.deliberate
            .keys()
            .map(|kind| kind.verdict())
            .fold(of_lists, Verdict::max)
    }
}

impl Deliberate {
    /// The best verdict that this difference allows.
    fn verdict(self) -> Verdict {
        match self {
            Deliberate::NeedsRead | Deliberate::MultiReadLimit | Deliberate::EphemeralLimit => {
                Verdict::NotReady
            }
            Deliberate::MayNeedRead => Verdict::Inconclusive,
            Deliberate::Extensions => Verdict::ReadyAfterSteps,
        }
    }
}

impl From<Obstacle> for Unchecked {
    fn from(obstacle: Obstacle) -> Unchecked {
        match obstacle {
            Obstacle::Tls => Unchecked::Tls,
            Obstacle::LostPackets => Unchecked::LostPackets,
            Obstacle::Unanswered => Unchecked::Unanswered,
        }
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "zxid {}, {}", self.zxid, self.operation)?;
        if !self.path.is_empty() {
            write!(f, " {}", self.path.escape_debug())?;
        }
        self.client
            .map_or(Ok(()), |client| write!(f, ", client {client}"))
    }
}

fn add_example(examples: &mut Vec<Location>, locate: impl FnOnce() -> Location) {
    if examples.len() < EXAMPLES_MAX {
        examples.push(locate());
    }
}

fn hexadecimal<S: Serializer>(zxid: &Zxid, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(zxid)
}
