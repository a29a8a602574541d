//! Tests of links over loopback. The timeouts are short, because the tests wait for them.

#![allow(clippy::unwrap_used)]

use std::future::Future;
use std::pin::Pin;

use bytes::BufMut;

use super::*;

const LIMITS: LinkLimits = LinkLimits {
    packet_bytes_max: 1 << 20,
    snapshot_silence: Duration::from_millis(50),
};

/// Records link events. Rejects packets whose data is `X`.
#[derive(Default)]
struct Recorder {
    packets: Mutex<Vec<i64>>,
    /// The size of each batch of packets.
    batches: Mutex<Vec<usize>>,
    parts: Mutex<usize>,
    /// Snapshot bytes received so far.
    stream: Mutex<usize>,
    /// The snapshot's length.
    stream_len: usize,
    ups: Mutex<Vec<Arc<Link>>>,
    downs: Mutex<usize>,
}

impl Events for Recorder {
    fn on_up(&self, link: &Arc<Link>) {
        self.ups.lock().push(link.clone());
    }

    fn on_packets(&self, _: &Arc<Link>, packets: &mut Vec<QuorumPacket>) -> io::Result<()> {
        if packets.iter().any(|packet| packet.data_or_empty() == b"X") {
            return Err(io::Error::other("an X"));
        }
        self.batches.lock().push(packets.len());
        self.packets
            .lock()
            .extend(packets.drain(..).map(|p| p.zxid.0));
        Ok(())
    }

    fn on_partial_packet(&self, _: &Arc<Link>) {
        *self.parts.lock() += 1;
    }

    fn snapshot(&self, _: &Arc<Link>, bytes: &mut BytesMut) -> io::Result<bool> {
        let mut stream = self.stream.lock();
        let used = bytes.len().min(self.stream_len - *stream);
        *stream += used;
        bytes.advance(used);
        Ok(*stream == self.stream_len)
    }

    fn on_down(&self, _: &Arc<Link>, _: Duration) {
        *self.downs.lock() += 1;
    }
}

/// A running link that reports to `heard`, and the other end of the connection.
struct Pair {
    heard: Arc<Recorder>,
    far: TcpStream,
    link: Pin<Box<dyn Future<Output = ()>>>,
}

fn links_with(bytes_max: usize) -> Links {
    Links::new(Account::with_limit(bytes_max), |_| Box::new(Zeros))
}

async fn pair(heard: Recorder) -> Pair {
    pair_in(heard, None).await
}

async fn pair_in(heard: Recorder, slot: Option<ConnectionSlot>) -> Pair {
    let listener = listen("127.0.0.1", 0, false, PreferredFamily::Ipv4)
        .await
        .unwrap();
    let address = listener.local_addr().unwrap();
    let far = TcpStream::connect(address).await.unwrap();
    let (near, remote) = listener.accept().await.unwrap();
    let heard = Arc::new(heard);
    let events = heard.clone();
    let link = Box::pin(async move {
        links_with(usize::MAX)
            .run(
                PeerStream::plain(near),
                BytesMut::new(),
                remote,
                events,
                LIMITS,
                slot,
            )
            .await;
    });
    Pair { heard, far, link }
}

fn bytes_of(packets: &[QuorumPacket]) -> BytesMut {
    let mut bytes = BytesMut::new();
    for packet in packets {
        packet.encode(&mut bytes);
    }
    bytes
}

fn test<F: Future<Output = ()>>(body: F) {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_all().build().unwrap().block_on(body);
}

#[test]
fn packets_are_delivered_in_batches_and_an_error_closes_the_link() {
    test(async {
        let mut pair = pair(Recorder::default()).await;
        let commit = |zxid| QuorumPacket::new(PacketKind::COMMIT, zxid);
        let refused = QuorumPacket::with_data(PacketKind::PROPOSAL, Zxid(3), &b"X"[..]);
        let snap = QuorumPacket::new(PacketKind::SNAP, Zxid(4));
        let good = bytes_of(&[
            commit(Zxid(1)),
            commit(Zxid(2)),
            snap,
            commit(Zxid(5)),
            commit(Zxid(6)),
        ]);
        pair.far.write_all(&good).await.unwrap();
        let all = async {
            while pair.heard.packets.lock().len() < 5 {
                tokio::task::yield_now().await;
            }
        };
        tokio::select! {
            () = &mut pair.link => panic!("it ended"),
            () = all => {}
        }
        assert_eq!(*pair.heard.packets.lock(), [1, 2, 4, 5, 6]);
        let bad = bytes_of(&[refused, commit(Zxid(7))]);
        pair.far.write_all(&bad).await.unwrap();
        pair.link.await;
        assert_eq!(
            pair.heard.packets.lock().len(),
            5,
            "nothing of what came with it"
        );
        assert_eq!(*pair.heard.downs.lock(), 1);
    });
}

#[test]
fn failed_flush_counts_as_the_departure_of_the_peer() {
    test(async {
        let mut pair = pair(Recorder::default()).await;
        tokio::select! {
            biased;
            () = &mut pair.link => panic!("it ended"),
            () = tokio::task::yield_now() => {}
        }
        let link = pair.heard.ups.lock()[0].clone();
        link.stream.tcp().writable().await.unwrap();

        // The runtime does not run meanwhile, so the reader cannot notice the end first.
        drop(pair.far);
        while !link.queue.lock().is_closed() {
            link.send(&QuorumPacket::new(PacketKind::PING, Zxid(1)));
            link.flush();
            assert!(!link.queue.lock().is_busy, "the socket is full");
            std::thread::sleep(Duration::from_millis(1));
        }

        let links = links_with(usize::MAX);
        let ended = links.exchange(&link, BytesMut::new(), &*pair.heard, LIMITS);
        assert!(matches!(ended.await, Err(End::Left(_))));
    });
}

#[test]
fn busy_link_yields_to_other_tasks() {
    test(async {
        let pair = pair(Recorder::default()).await;
        let packet = bytes_of(&[QuorumPacket::new(PacketKind::PING, Zxid(1))]);
        let packets = 200_000;
        let far = pair.far.into_std().unwrap();
        far.set_nonblocking(false).unwrap();
        let bytes = packet.repeat(packets);
        let saying = std::thread::spawn(move || {
            std::io::Write::write_all(&mut &far, &bytes).unwrap();
            far
        });
        let heard = || pair.heard.packets.lock().len();
        let others = async {
            while heard() < packets {
                let before = heard();
                tokio::task::yield_now().await;
                let at_once = (heard() - before) * packet.len();
                assert!(at_once < 4 * READ_BYTES, "{at_once} bytes at once");
            }
        };
        // With random polling order, the link could run twice between two checks.
        tokio::select! {
            biased;
            () = pair.link => panic!("it ended"),
            () = others => {}
        }
        saying.join().unwrap();
    });
}

#[test]
fn a_snapshot_that_stops_coming_ends_the_link() {
    test(async {
        let mut pair = pair(Recorder {
            stream_len: 1000,
            ..Recorder::default()
        })
        .await;
        let mut bytes = bytes_of(&[QuorumPacket::new(PacketKind::SNAP, Zxid(1))]);
        bytes.put_bytes(0, 400);
        pair.far.write_all(&bytes).await.unwrap();
        // Without a timeout this would hang.
        pair.link.await;
        assert_eq!(*pair.heard.stream.lock(), 400);
        assert_eq!(*pair.heard.downs.lock(), 1);
    });
}

/// Otherwise the learner would hang if the leader's machine failed at this point.
#[test]
fn a_complete_snapshot_without_the_packet_behind_it_ends_the_link() {
    test(async {
        let mut pair = pair(Recorder {
            stream_len: 1000,
            ..Recorder::default()
        })
        .await;
        let mut bytes = bytes_of(&[QuorumPacket::new(PacketKind::SNAP, Zxid(1))]);
        bytes.put_bytes(0, 1000);
        pair.far.write_all(&bytes).await.unwrap();
        pair.link.await;
        assert_eq!(*pair.heard.stream.lock(), 1000);
        assert_eq!(*pair.heard.downs.lock(), 1);
    });
}

#[test]
fn snapshot_timeout_ends_with_the_next_packet() {
    test(async {
        let mut pair = pair(Recorder {
            stream_len: 1000,
            ..Recorder::default()
        })
        .await;
        let mut bytes = bytes_of(&[QuorumPacket::new(PacketKind::SNAP, Zxid(1))]);
        bytes.put_bytes(0, 1000);
        bytes.extend_from_slice(&bytes_of(&[QuorumPacket::new(
            PacketKind::NEWLEADER,
            Zxid(2),
        )]));
        pair.far.write_all(&bytes).await.unwrap();
        let silence = async {
            while pair.heard.packets.lock().len() < 2 {
                tokio::task::yield_now().await;
            }
            tokio::time::sleep(4 * LIMITS.snapshot_silence).await;
        };
        tokio::select! {
            () = &mut pair.link => panic!("it ended"),
            () = silence => {}
        }
        assert_eq!(*pair.heard.packets.lock(), [1, 2]);
    });
}

/// For each batch sent: the packet count, and whether the batch had to wait.
#[derive(Clone, Default)]
struct Sent(Arc<Mutex<Vec<(usize, bool)>>>);

impl QueueMetrics for Sent {
    fn record_sent(&self, packets: usize, waited: Duration) {
        self.0.lock().push((packets, waited > Duration::ZERO));
    }
}

#[test]
fn queueing_time_is_recorded() {
    test(async {
        let Pair {
            heard,
            far,
            mut link,
        } = pair(Recorder::default()).await;
        let sent = Sent::default();
        let up = async {
            while heard.ups.lock().is_empty() {
                tokio::task::yield_now().await;
            }
        };
        tokio::select! {
            () = &mut link => panic!("it ended"),
            () = up => {}
        }
        let near = heard.ups.lock()[0].clone();
        near.measure(Box::new(sent.clone()));
        let commit = QuorumPacket::new(PacketKind::COMMIT, Zxid(1));
        for _ in 0..3 {
            near.send(&commit);
        }
        assert_eq!(near.flush(), 3);
        assert_eq!(*sent.0.lock(), [(3, false)]);
        assert_eq!(near.flush(), 0, "nothing is sent twice");

        // More than the sockets hold, and the far end does not read.
        let large = QuorumPacket::with_data(PacketKind::PROPOSAL, Zxid(2), vec![0; 16 << 20]);
        near.send(&large);
        near.flush();
        near.send(&commit);
        near.send(&commit);
        assert!(near.flush() >= 2);
        assert_eq!(sent.0.lock().len(), 1, "all of it waits");
        let (mut reader, _writer) = far.into_split();
        let taken = async {
            let mut rest = vec![0; 1 << 20];
            while sent
                .0
                .lock()
                .iter()
                .map(|(packets, _)| packets)
                .sum::<usize>()
                < 6
            {
                assert_ne!(reader.read(&mut rest).await.unwrap(), 0);
            }
        };
        tokio::select! {
            () = &mut link => panic!("it ended"),
            () = taken => {}
        }
        assert!(sent.0.lock()[1..].iter().all(|(_, waited)| *waited));
    });
}

struct Zeros;

impl Chunks for Zeros {
    fn next(&mut self, out: &mut BytesMut) -> io::Result<bool> {
        out.put_bytes(0, 1 << 20);
        Ok(true)
    }
}

#[test]
fn stalled_snapshot_receiver_closes_the_link() {
    test(async {
        let mut pair = pair(Recorder::default()).await;
        let stuck = async {
            while pair.heard.ups.lock().is_empty() {
                tokio::task::yield_now().await;
            }
            let link = pair.heard.ups.lock()[0].clone();
            link.send_chunks(Box::new(Zeros));
            link.flush();
        };
        tokio::select! {
            () = &mut pair.link => panic!("it ended"),
            () = stuck => {}
        }
        // More than the sockets hold, and the far end does not read.
        pair.link.await;
        assert_eq!(*pair.heard.downs.lock(), 1);
    });
}

/// A chunk that blocks until the channel's sender is dropped.
struct Slow(std::sync::mpsc::Receiver<()>);

impl Chunks for Slow {
    fn next(&mut self, _: &mut BytesMut) -> io::Result<bool> {
        while self.0.recv().is_ok() {}
        Ok(false)
    }
}

#[tokio::test]
async fn chunks_for_disconnected_learners_are_bounded() {
    let links = links_with(usize::MAX);
    let mut cx = std::task::Context::from_waker(std::task::Waker::noop());
    let mut come_and_leave = |host: u8| {
        let (end, ended) = std::sync::mpsc::channel();
        let mut output = Vec::new();
        let remote = SocketAddr::from(([10, 0, 0, host], 1));
        let pieces = Box::new(Slow(ended));
        let silence = LIMITS.snapshot_silence;
        let queue = Mutex::new(SendQueue::new(&links.account));
        let writing = links.write_chunks(&mut output, remote, &queue, pieces, silence);
        assert!(std::pin::pin!(writing).poll(&mut cx).is_pending());
        end
    };
    let ends: Vec<_> = (0..3 * CONCURRENT_CHUNKS_MAX)
        .map(|_| come_and_leave(1))
        .collect();
    let going_on = ends.iter().filter(|end| end.send(()).is_ok());
    assert_eq!(going_on.count(), CONCURRENT_CHUNKS_MAX + 1);
    assert!(come_and_leave(2).send(()).is_ok());
}

#[test]
fn silent_connections_are_evicted() {
    test(async {
        let listener = listen("127.0.0.1", 0, false, PreferredFamily::Ipv4)
            .await
            .unwrap();
        let address = listener.local_addr().unwrap();
        let room = InboundSlots {
            silent: ConnectionSlots::new(1),
            learners: ConnectionSlots::new(1),
        };
        let places = Mutex::new(Vec::new());
        let accepting = accept(listener, &room, |_, _, slot| places.lock().push(slot));
        let clients = async {
            let connected = async |count| {
                let client = TcpStream::connect(address).await.unwrap();
                while places.lock().len() < count {
                    tokio::task::yield_now().await;
                }
                client
            };
            let _first = connected(1).await;
            let _second = connected(2).await;
            let first = places.lock().remove(0);
            let silence = std::future::pending::<io::Result<()>>();
            let lost = first.wait(Duration::from_hours(1), silence).await;
            assert_eq!(lost.unwrap_err().kind(), io::ErrorKind::ConnectionAborted);
        };
        tokio::select! {
            () = accepting => unreachable!("it accepts for ever"),
            () = clients => {}
        }
    });
}

/// A learner that stalls after its first bytes can be evicted. One that is served cannot.
#[test]
fn served_learners_are_not_evicted() {
    test(async {
        let room = InboundSlots {
            silent: ConnectionSlots::new(1),
            learners: ConnectionSlots::new(1),
        };
        let remote = SocketAddr::from(([127, 0, 0, 1], 9));
        let first = pair_in(Recorder::default(), Some(room.enter(remote).unwrap())).await;
        let mut second = pair_in(Recorder::default(), Some(room.enter(remote).unwrap())).await;
        first.link.await;
        assert_eq!(*first.heard.downs.lock(), 1);
        let is_up = async {
            while second.heard.ups.lock().is_empty() {
                tokio::task::yield_now().await;
            }
        };
        tokio::select! {
            () = &mut second.link => panic!("it ended"),
            () = is_up => {}
        }
        let link = second.heard.ups.lock()[0].clone();
        link.mark_served();
        assert!(room.enter(remote).is_err());
        drop(second);
    });
}

#[test]
fn progress_on_a_partial_packet_is_reported() {
    test(async {
        let mut pair = pair(Recorder::default()).await;
        let long = vec![0; 1 << 19];
        let bytes = bytes_of(&[QuorumPacket::with_data(PacketKind::PROPOSAL, Zxid(1), long)]);
        let heard = pair.heard.clone();
        let far = &mut pair.far;
        let talk = async {
            for some in bytes.chunks(100) {
                far.write_all(some).await.unwrap();
                if *heard.parts.lock() > 1 {
                    return;
                }
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            panic!("nobody was told");
        };
        tokio::select! {
            () = &mut pair.link => panic!("it ended"),
            () = talk => {}
        }
    });
}

/// On a narrow link with a backlog of heartbeats, each read completes one packet and ends within
/// the next.
#[test]
fn progress_behind_a_complete_packet_is_reported() {
    test(async {
        let mut pair = pair(Recorder::default()).await;
        let ping = bytes_of(&[QuorumPacket::with_data(PacketKind::PING, Zxid(1), vec![0])]);
        let one_and_a_part = [&ping[..], &ping[..1]].concat();
        let talk = async {
            for (count, bytes) in [(1, &one_and_a_part[..]), (2, &one_and_a_part[1..])] {
                pair.far.write_all(bytes).await.unwrap();
                while pair.heard.packets.lock().len() < count {
                    tokio::task::yield_now().await;
                }
                tokio::time::sleep(PART_PAUSE).await;
            }
        };
        tokio::select! {
            () = &mut pair.link => panic!("the link ended"),
            () = talk => assert!(*pair.heard.parts.lock() > 0),
        }
    });
}

/// A chunk that waits for the log until the test ends.
struct Unavailable;

impl Chunks for Unavailable {
    fn next(&mut self, _: &mut BytesMut) -> io::Result<bool> {
        Ok(true)
    }
}

#[test]
fn urgent_packets_are_sent_while_a_chunk_is_unavailable() {
    test(async {
        let (mut output, mut far) = tokio::io::duplex(64);
        let links = links_with(usize::MAX);
        let remote = ([127, 0, 0, 1], 1).into();
        let chunks = Box::new(Unavailable);
        let silence = Duration::from_mins(10);
        let queue = Mutex::new(SendQueue::new(&links.account));
        let pings = async {
            for ping in [1, 2, 3].map(|zxid| QuorumPacket::new(PacketKind::PING, Zxid(zxid))) {
                queue.lock().push_urgent(&ping);
                let mut received = BytesMut::new();
                far.read_buf(&mut received).await.unwrap();
                assert_eq!(QuorumPacket::decode(&mut received, 64), Ok(Some(ping)));
            }
        };
        tokio::select! {
            ended = links.write_chunks(&mut output, remote, &queue, chunks, silence) => panic!("{ended:?}"),
            () = pings => {}
        };
    });
}

/// A leader drops a learner whose pings arrive late.
#[test]
fn pings_overtake_forwarded_requests() {
    const ASKED: i64 = 640;
    test(async {
        let mut pair = pair(Recorder::default()).await;
        let heard = pair.heard.clone();
        let far = &mut pair.far;
        let talk = async {
            while heard.ups.lock().is_empty() {
                tokio::task::yield_now().await;
            }
            let link = heard.ups.lock()[0].clone();
            for zxid in 0..ASKED {
                let asked =
                    QuorumPacket::with_data(PacketKind::REQUEST, Zxid(zxid), vec![0; 100_000]);
                link.send_request(|out| asked.encode(out));
                link.flush();
            }
            link.send(&QuorumPacket::new(PacketKind::PING, Zxid(-1)));
            link.flush();
            let mut came = Vec::new();
            let mut bytes = BytesMut::new();
            while came.len() < ASKED as usize + 1 {
                far.read_buf(&mut bytes).await.unwrap();
                while let Some(packet) = QuorumPacket::decode(&mut bytes, 1 << 20).unwrap() {
                    came.push(packet.zxid);
                }
            }
            came
        };
        let mut came = tokio::select! {
            () = &mut pair.link => panic!("it ended"),
            came = talk => came,
        };
        // Requests that were already in the socket buffers arrive before the ping.
        let ping = came.iter().position(|zxid| *zxid == Zxid(-1)).unwrap();
        assert!(ping < came.len() - 1, "it came last");
        came.remove(ping);
        assert!(came.is_sorted(), "what is asked keeps its order");
    });
}

/// Anybody may connect, and each connection buffers the bytes that it has received.
#[test]
fn packet_size_is_limited_until_the_learner_is_served() {
    test(async {
        let room = InboundSlots::default();
        let remote = SocketAddr::from(([127, 0, 0, 1], 9));
        let long = bytes_of(&[QuorumPacket::with_data(
            PacketKind::REQUEST,
            Zxid(7),
            vec![0; 100_000],
        )]);
        let mut many = QuorumPacket::new(PacketKind::REQUEST, Zxid(7));
        let id = proto::Id {
            scheme: "digest".into(),
            id: "user".into(),
        };
        many.authinfo = Some(vec![id; 1000].into());
        let many = bytes_of(&[many]);
        let cases = [
            (&long[..], false),
            (&long[..], true),
            (&many[..], false),
            (&many[..], true),
            (&many[..many.len() - 1], false),
        ];
        for (long, is_served) in cases {
            let slot = room.enter(remote).unwrap();
            let mut pair = pair_in(Recorder::default(), Some(slot)).await;
            let heard = pair.heard.clone();
            let says = async {
                while heard.ups.lock().is_empty() {
                    tokio::task::yield_now().await;
                }
                if is_served {
                    let link = heard.ups.lock()[0].clone();
                    link.mark_served();
                }
                // The link closes before all is sent, so the rest may fail.
                let _ = pair.far.write_all(long).await;
                while heard.packets.lock().is_empty() {
                    tokio::task::yield_now().await;
                }
            };
            let ended = tokio::select! {
                () = &mut pair.link => true,
                () = says => false,
            };
            assert_eq!(ended, !is_served);
        }
    });
}

#[test]
fn a_leader_is_dialled_again_after_the_pause() {
    test(async {
        let left = crate::reach::tests::reserved();
        let hosts = [("127.0.0.1".to_owned(), left.port())];
        let began = std::time::Instant::now();
        let pause = Duration::from_millis(150);
        let dialling = Dialling {
            family: PreferredFamily::Ipv4,
            limit: Duration::from_mins(10),
            pause,
            check: None,
        };
        let dialled = dial(&hosts, &dialling, &PeerSecurity::default()).await;
        assert!(dialled.is_err());
        assert!(began.elapsed() >= pause * DIAL_PAUSES as u32);
    });
}

#[test]
fn a_leader_that_is_silent_at_one_address_is_found_at_another() {
    test(async {
        let silent = crate::reach::tests::silent().await;
        let listening = listen("127.0.0.1", 0, false, PreferredFamily::Ipv4)
            .await
            .unwrap();
        let good = listening.local_addr().unwrap();
        let hosts = [silent.address, good].map(|at| (at.ip().to_string(), at.port()));
        // The test would hang if the dial waited for the unresponsive address.
        let dialling = Dialling {
            family: PreferredFamily::Ipv4,
            limit: Duration::from_mins(100),
            pause: Duration::ZERO,
            check: Some(Duration::from_mins(50)),
        };
        let dialled = dial(&hosts, &dialling, &PeerSecurity::default()).await;
        assert_eq!(dialled.unwrap().1, good);
    });
}

#[test]
fn wildcard_listener_accepts_ipv4_and_ipv6() {
    test(async {
        for (host, on_all) in [("0.0.0.0", false), ("127.0.0.1", true), ("", true)] {
            let listener = listen(host, 0, on_all, PreferredFamily::Ipv4)
                .await
                .unwrap();
            let port = listener.local_addr().unwrap().port();
            TcpStream::connect(("127.0.0.1", port)).await.unwrap();
            if crate::listener::has_ipv6() {
                TcpStream::connect(("::1", port)).await.unwrap();
            }
        }
    });
}

#[tokio::test]
async fn exhausted_account_closes_only_the_largest_learner() {
    let links = Arc::new(links_with(1 << 20));
    let heard = Arc::new(Recorder::default());
    let slots = InboundSlots::default();
    let listener = listen("127.0.0.1", 0, false, PreferredFamily::Ipv4)
        .await
        .unwrap();
    let mut far_ends = Vec::new();
    for is_learner in [true, true, false] {
        let address = listener.local_addr().unwrap();
        far_ends.push(TcpStream::connect(address).await.unwrap());
        let (near, remote) = listener.accept().await.unwrap();
        let slot = is_learner.then(|| slots.enter(remote).unwrap());
        let links = links.clone();
        let events = heard.clone();
        let near = PeerStream::plain(near);
        tokio::spawn(async move {
            let run = links.run(near, BytesMut::new(), remote, events, LIMITS, slot);
            run.await;
        });
        while heard.ups.lock().len() < far_ends.len() {
            tokio::task::yield_now().await;
        }
    }
    // The links' tasks run on this thread, so nothing is sent from here on.
    let all = heard.ups.lock().clone();
    let queue_kib = |link: &Link, kib: usize| {
        let ping = QuorumPacket::with_data(PacketKind::PING, Zxid::ZERO, vec![0; kib << 10]);
        link.send(&ping);
    };
    let closed_after_check = || {
        assert!(links.is_over_budget());
        links.close_largest(all.iter());
        let closed = all.iter().map(|link| link.queue.lock().is_closed());
        (closed.collect::<Vec<_>>(), links.account.refusals())
    };
    for (link, kib) in all.iter().zip([300, 500, 2000]) {
        queue_kib(link, kib);
    }
    assert_eq!(closed_after_check(), (vec![false; 3], 0));
    queue_kib(&all[1], 300);
    assert_eq!(closed_after_check(), (vec![false, true, false], 1));
    assert_eq!(closed_after_check(), (vec![false, true, false], 1));
}
