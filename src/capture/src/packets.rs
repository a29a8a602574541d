//! Finds the TCP segments in a pcap or pcapng file.

use std::io::Read;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use etherparse::{EtherType, LaxNetSlice, LaxSlicedPacket, TransportSlice};
use pcap_parser::traits::PcapReaderIterator;
use pcap_parser::{Block, Linktype, PcapBlockOwned, PcapError};

/// The largest packet that tcpdump writes, with its headers.
const BLOCK_BYTES_MAX: usize = 257 << 10;
const BUFFER_BYTES: usize = 4 * BLOCK_BYTES_MAX;
const MICROS_PER_SECOND: u64 = 1_000_000;
const NANOS_PER_SECOND: u64 = 1_000_000_000;

#[derive(Debug, thiserror::Error)]
pub enum CaptureError {
    #[error(
        "this is not a pcap or pcapng file. Write one with `tcpdump -w`, and do not compress it"
    )]
    Format,
    #[error("the capture is damaged at byte {0}")]
    Damaged(usize),
    #[error("the link type {0} is not supported. Capture with `tcpdump -i any`")]
    LinkType(i32),
}

pub struct Segment {
    /// The time since 1970, by the clock of the machine that has captured.
    pub time: Duration,
    pub from: SocketAddr,
    pub to: SocketAddr,
    pub sequence: u32,
    pub acknowledged: Option<u32>,
    pub is_syn: bool,
    pub is_fin: bool,
    pub is_reset: bool,
    /// As much as was captured.
    pub payload: Vec<u8>,
}

pub struct Packets<'r> {
    reader: Box<dyn PcapReaderIterator + Send + 'r>,
    interfaces: Vec<Interface>,
}

struct Interface {
    link: Linktype,
    ticks_per_second: u64,
}

impl<'r> Packets<'r> {
    pub fn new(file: impl Read + Send + 'r) -> Result<Self, CaptureError> {
        let reader =
            pcap_parser::create_reader(BUFFER_BYTES, file).map_err(|_| CaptureError::Format)?;
        Ok(Packets {
            reader,
            interfaces: Vec::new(),
        })
    }

    pub fn position(&self) -> u64 {
        self.reader.consumed() as u64
    }

    /// Reads the next TCP segment. A file may end within a packet, because tcpdump is still running
    /// or was killed.
    pub fn next_segment(&mut self) -> Result<Option<Segment>, CaptureError> {
        loop {
            let position = self.reader.consumed();
            let is_full = self.reader.data().len() >= BUFFER_BYTES;
            match self.reader.next() {
                Ok((len, block)) => {
                    let segment = read_block(block, &mut self.interfaces, position)?;
                    self.reader.consume_noshift(len);
                    if segment.is_some() {
                        return Ok(segment);
                    }
                }
                Err(PcapError::Eof | PcapError::UnexpectedEof) => return Ok(None),
                Err(PcapError::Incomplete(missing)) if !is_full && missing <= BLOCK_BYTES_MAX => {
                    self.reader
                        .refill()
                        .map_err(|_| CaptureError::Damaged(position))?;
                }
                Err(_) => return Err(CaptureError::Damaged(position)),
            }
        }
    }
}

/// Returns the TCP segment in a packet block, if any. A block that describes interfaces updates
/// `interfaces` instead.
fn read_block(
    block: PcapBlockOwned<'_>,
    interfaces: &mut Vec<Interface>,
    position: usize,
) -> Result<Option<Segment>, CaptureError> {
    let read = |interface: u32, seconds: u32, ticks: u64, frame: &[u8]| {
        if frame.is_empty() {
            return Err(CaptureError::Damaged(position));
        }
        let interface = interfaces
            .get(interface as usize)
            .ok_or(CaptureError::Damaged(position))?;

        let nanos = u128::from(ticks) * u128::from(NANOS_PER_SECOND)
            / u128::from(interface.ticks_per_second);
        let time = Duration::from_secs(seconds.into()) + Duration::from_nanos(nanos as u64);
        Ok(slice(interface.link, frame)?.and_then(|packet| segment(time, packet)))
    };

    match block {
        PcapBlockOwned::Legacy(packet) => {
            return read(0, packet.ts_sec, packet.ts_usec.into(), packet.data);
        }
        PcapBlockOwned::NG(Block::EnhancedPacket(packet)) => {
            let unpadded = packet
                .data
                .get(..packet.caplen as usize)
                .unwrap_or_default();
            let ticks = (u64::from(packet.ts_high) << 32) | u64::from(packet.ts_low);
            return read(packet.if_id, 0, ticks, unpadded);
        }
        PcapBlockOwned::LegacyHeader(header) => interfaces.push(Interface {
            link: header.network,
            ticks_per_second: if header.is_nanosecond_precision() {
                NANOS_PER_SECOND
            } else {
                MICROS_PER_SECOND
            },
        }),
        PcapBlockOwned::NG(Block::SectionHeader(_)) => interfaces.clear(),
        PcapBlockOwned::NG(Block::InterfaceDescription(interface)) => interfaces.push(Interface {
            link: interface.linktype,
            ticks_per_second: interface.ts_resolution().unwrap_or(MICROS_PER_SECOND),
        }),
        PcapBlockOwned::NG(_) => {}
    }
    Ok(None)
}

/// Strips the link layer's header, and parses the rest of the packet.
fn slice(link: Linktype, frame: &[u8]) -> Result<Option<LaxSlicedPacket<'_>>, CaptureError> {
    let (type_at, header_bytes) = match link {
        Linktype::ETHERNET => (12, 14),
        Linktype::LINUX_SLL => (14, 16),
        Linktype::LINUX_SLL2 => (0, 20),
        Linktype::RAW => return Ok(LaxSlicedPacket::from_ip(frame).ok()),
        Linktype(other) => return Err(CaptureError::LinkType(other)),
    };

    Ok(frame.split_at_checked(header_bytes).map(|(header, rest)| {
        let ether_type = u16::from_be_bytes([header[type_at], header[type_at + 1]]);
        LaxSlicedPacket::from_ether_type(EtherType(ether_type), rest)
    }))
}

fn segment(time: Duration, packet: LaxSlicedPacket<'_>) -> Option<Segment> {
    let (from, to): (IpAddr, IpAddr) = match packet.net? {
        LaxNetSlice::Ipv4(ip) => (
            ip.header().source().into(),
            ip.header().destination().into(),
        ),
        LaxNetSlice::Ipv6(ip) => (
            ip.header().source().into(),
            ip.header().destination().into(),
        ),
        LaxNetSlice::Arp(_) => return None,
    };
    let TransportSlice::Tcp(tcp) = packet.transport? else {
        return None;
    };

    Some(Segment {
        time,
        from: SocketAddr::new(from, tcp.source_port()),
        to: SocketAddr::new(to, tcp.destination_port()),
        sequence: tcp.sequence_number(),
        acknowledged: tcp.ack().then(|| tcp.acknowledgment_number()),
        is_syn: tcp.syn(),
        is_fin: tcp.fin(),
        is_reset: tcp.rst(),
        payload: tcp.payload().to_vec(),
    })
}
