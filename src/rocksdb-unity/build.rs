//! Compiles RocksDB as a unity build and exposes the result to the linker as `librocksdb.a`.

use std::path::{Path, PathBuf};
use std::{env, fs, io, process, thread};

/// Each part spends ten seconds parsing headers, so the number of parts is capped by the core count
/// and by this limit.
const PARTS_MAX: u64 = 16;

/// Larger parts need more memory: g++ uses 1.9 GB for a sixth of RocksDB, Clang 1.5 GB for three
/// quarters.
const GCC_PARTS_MIN: u64 = 6;

/// The file that says how the library beside it was compiled. It is empty until the library is
/// complete.
const STAMP: &str = "rocksdb-unity.stamp";

/// Checksum of the section of `librocksdb-sys`'s build script that [`compiler`] mirrors. A new
/// version may use different compiler settings: compare the two, then update this checksum.
const SETTINGS_READ: u64 = 0xfbf2_3744_2378_1372;

/// Checksum of `librocksdb-sys`'s source list, which [`NOT_CORE`] and [`HOT`] were chosen from.
const SOURCES_READ: u64 = 0xdbc4_a715_a440_b063;

/// Path prefixes of the sources that the `core-only` feature excludes: a sixth of the library.
const NOT_CORE: &[&str] = &[
    "db/db_impl/db_impl_follower.cc",
    "db/experimental.cc",
    "db/repair.cc",
    "env/fs_on_demand.cc",
    "table/external_table.cc",
    "table/sst_file_dumper.cc",
    "table/sst_file_reader.cc",
    "tools/",
    "utilities/agg_merge/",
    "utilities/backup/",
    "utilities/blob_db/",
    "utilities/cache_dump",
    "utilities/cassandra/",
    "utilities/checkpoint/",
    "utilities/copy_engine/",
    "utilities/debug.cc",
    "utilities/env_mirror.cc",
    "utilities/fault_injection",
    "utilities/option_change_migration/",
    "utilities/persistent_cache/",
    "utilities/secondary_index/",
    "utilities/simulator_cache/",
    "utilities/sorted_run_builder/",
    "utilities/transactions/lock/",
    "utilities/transactions/optimistic",
    "utilities/transactions/pessimistic",
    "utilities/transactions/transaction",
    "utilities/transactions/write",
];

/// Path prefixes of the only sources that a quick build optimises. This code runs for every write,
/// and for every key of a scan, flush or compaction. The rest runs once per block, file or
/// database.
const HOT: &[&str] = &[
    "db/arena_wrapped_db_iter.cc",
    "db/builder.cc",
    "db/c.cc",
    "db/compaction/compaction_iterator.cc",
    "db/compaction/compaction_job.cc",
    "db/compaction/compaction_outputs.cc",
    "db/compaction/subcompaction_state.cc",
    "db/db_impl/db_impl_write.cc",
    "db/db_iter.cc",
    "db/dbformat.cc",
    "db/flush_scheduler.cc",
    "db/log_",
    "db/memtable.cc",
    "db/output_validator.cc",
    "db/range_del_aggregator.cc",
    "db/table_properties_collector.cc",
    "db/trim_history_scheduler.cc",
    "db/version_edit.cc",
    "db/version_set.cc",
    "db/wide/read_path_blob_resolver.cc",
    "db/write_batch.cc",
    "db/write_controller.cc",
    "db/write_thread.cc",
    "env/io_posix.cc",
    "file/writable_file_writer.cc",
    "memory/arena.cc",
    "memory/concurrent_arena.cc",
    "memtable/skiplistrep.cc",
    "monitoring/instrumented_mutex.cc",
    "monitoring/perf_level.cc",
    "port/port_posix.cc",
    "table/block_based/block.cc",
    "table/block_based/block_based_table_builder.cc",
    "table/block_based/block_based_table_iterator.cc",
    "table/block_based/block_builder.cc",
    "table/block_based/flush_block_policy.cc",
    "table/block_based/index_builder.cc",
    "table/compaction_merging_iterator.cc",
    "table/format.cc",
    "table/merging_iterator.cc",
    "table/meta_blocks.cc",
    "table/sst_file_writer.cc",
    "util/coding.cc",
    "util/comparator.cc",
    "util/crc32c",
    "util/hash.cc",
    "util/random.cc",
    "util/xxhash.cc",
    "utilities/transactions/snapshot_checker.cc",
];

fn main() {
    if let Err(message) = run() {
        eprintln!("error: {message}");
        process::exit(1);
    }
}

fn run() -> Result<(), String> {
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:rerun-if-env-changed=ROCKSDB_LIB_DIR");
    println!("cargo:rerun-if-env-changed=ROCKSDB_COMPILE");
    // Clippy reruns this script in a separate directory and links nothing.
    if cfg!(clippy) {
        return Ok(());
    }
    let Some(directory) = env::var_os("ROCKSDB_LIB_DIR") else {
        println!(
            "cargo:warning=ROCKSDB_LIB_DIR is not set, so librocksdb-sys compiles RocksDB file by file, which takes \
             long. Build in the project's directory: its .cargo/config.toml sets it."
        );
        return Ok(());
    };
    if env::var("ROCKSDB_COMPILE")
        .is_ok_and(|value| value == "1" || value.eq_ignore_ascii_case("true"))
    {
        return Ok(());
    }
    if ["librocksdb.a", "librocksdb.so"]
        .iter()
        .any(|library| Path::new(&directory).join(library).exists())
    {
        return Ok(());
    }

    let package = PathBuf::from(variable("DEP_ROCKSDB_CARGO_MANIFEST_DIR")?);
    check_settings(&package)?;
    let sources = sources(&package)?;
    let compiler = compiler(&package)?;
    // Compile from `OUT_DIR` with relative file names, so that ccache hits across target
    // directories.
    let directory = variable("OUT_DIR")?;
    env::set_current_dir(&directory).map_err(|error| format!("{directory}: {error}"))?;
    let compiler = with_clang(&compiler).unwrap_or(compiler);

    println!("cargo:rustc-link-search=native={directory}");
    let stamp = stamp(&compiler)?;
    let has_library = |dir: &Path| read(&dir.join(STAMP)).is_ok_and(|found| found == stamp);
    if has_library(Path::new(&directory)) {
        return Ok(());
    }
    // Without a stamp, no other build takes the objects that this one is about to replace.
    write_if_changed(Path::new(STAMP), "")?;
    let is_copied = other_builds(Path::new(&directory))
        .filter(|other| has_library(other))
        .any(|other| copy_library(&other).is_ok());
    if !is_copied {
        compile_library(compiler, sources)?;
    }
    write_if_changed(Path::new(STAMP), &stamp)
}

/// Whether only the sources in [`HOT`] are optimised.
fn is_hot_only() -> bool {
    !env::var("OPT_LEVEL").is_ok_and(|level| level == "3")
}

/// Describes all that the objects depend on.
fn stamp(compiler: &cc::Build) -> Result<String, String> {
    let tool = compiler.clone().opt_level(0).get_compiler();
    let version = tool
        .to_command()
        .arg("--version")
        .output()
        .map_err(|error| format!("{}: {error}", tool.path().display()))?;
    Ok(format!(
        "{:?}\n{}script {:#x}, core-only {}, hot-only {}\n",
        tool.args(),
        String::from_utf8_lossy(&version.stdout),
        checksum(include_str!("build.rs")),
        cfg!(feature = "core-only"),
        is_hot_only(),
    ))
}

/// Cargo runs this script again for each profile, and for each feature set of its dependencies.
/// Returns the output directories of all those runs, `target/PROFILE/build/rocksdb-unity/HASH/out`.
/// With another layout, nothing is reused.
fn other_builds(own: &Path) -> impl Iterator<Item = PathBuf> {
    let target = own.ancestors().nth(5).unwrap_or(own);
    entries(target)
        .flat_map(|profile| entries(&profile.join("build").join(env!("CARGO_PKG_NAME"))))
        .map(|run| run.join("out"))
}

fn entries(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(directory).into_iter().flatten();
    entries.flatten().map(|entry| entry.path())
}

fn copy_library(from: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let name = entry?.file_name();
        if name != STAMP {
            fs::copy(from.join(&name), name)?;
        }
    }
    Ok(())
}

fn compile_library(mut compiler: cc::Build, sources: Vec<Source>) -> Result<(), String> {
    // This path differs between profiles, and so must not be in the stamp.
    compiler.include(variable("DEP_LZ4_INCLUDE")?);
    let jobs = variable("NUM_JOBS")?.parse().unwrap_or(1);
    let parts_min = if compiler.get_compiler().is_like_clang() {
        1
    } else {
        GCC_PARTS_MIN
    };
    let part_bytes = bytes(&sources) / jobs.clamp(parts_min, PARTS_MAX);
    let (hot, cold) = sources.into_iter().partition(Source::is_hot);
    let (hot, cold) = thread::scope(|scope| {
        let hot = scope.spawn(|| compile(&compiler, 2, split(hot, part_bytes)));
        let cold = compile(&compiler, 0, split(cold, part_bytes));
        (hot.join().expect("the thread only calls `cc`"), cold)
    });
    if is_for_macos() {
        return write_archive(compiler, &hot?, &cold?);
    }
    write_linker_script(&hot?, &cold?)
}

fn is_for_macos() -> bool {
    env::var("CARGO_CFG_TARGET_OS").is_ok_and(|os| os == "macos")
}

/// Clang compiles unoptimised code much faster than g++. Use Clang if it works on this machine,
/// unless the user has chosen a compiler or compiler flags, or is cross-compiling.
fn with_clang(compiler: &cc::Build) -> Option<cc::Build> {
    let is_chosen = ["CXX", "CXXFLAGS"]
        .iter()
        .any(|name| env::var_os(name).is_some());
    if is_chosen || compiler.try_get_compiler().ok()?.path() != Path::new("c++") {
        return None;
    }
    // The program links against libstdc++. An old Clang cannot parse this header from a newer
    // libstdc++.
    let probe = Path::new("probe.cc");
    write_if_changed(probe, "#include <chrono>\nlong version = __GLIBCXX__;\n").ok()?;
    let probed = process::Command::new("clang++")
        .args(["-std=c++20", "-fsyntax-only"])
        .arg(probe)
        .output()
        .ok()?;
    probed
        .status
        .success()
        .then(|| compiler.clone().compiler("clang++").clone())
}

/// Compiles each part as one translation unit at the given optimisation level.
fn compile(
    compiler: &cc::Build,
    level: u32,
    parts: Vec<Vec<Source>>,
) -> Result<Vec<PathBuf>, String> {
    let mut compiler = compiler.clone();
    for (number, part) in parts.iter().enumerate() {
        let file = PathBuf::from(format!("level_{level}_part_{number}.cc"));
        let includes: String = part
            .iter()
            .map(|source| format!("#include \"{}\"\n", source.name))
            .collect();
        write_if_changed(&file, &includes)?;
        compiler.file(file);
    }
    compiler
        .opt_level(level)
        .try_compile_intermediates()
        .map_err(|error| format!("RocksDB does not compile (CXX=g++ chooses g++): {error}"))
}

/// Writes `librocksdb.a` as a linker script, because link order matters and an archive does not
/// define one:
///
/// - Each object has its own copy of the functions defined in headers. The linker keeps the first,
///   which must be the optimised copy.
/// - The linker sees this library after all crates, including `lz4-sys`, and GNU ld does not rescan
///   earlier libraries.
fn write_linker_script(hot: &[PathBuf], cold: &[PathBuf]) -> Result<(), String> {
    // Omit the directories, which are on the search path anyway, so that the target directory can
    // be moved. Quote the names, because GNU ld would drop a leading digit.
    let objects = hot.iter().chain(cold).filter_map(|file| file.file_name());
    let script: String = objects
        .chain(["liblz4.a".as_ref()])
        .map(|name| format!("INPUT(\"{}\")\n", name.display()))
        .collect();
    write_if_changed(Path::new("librocksdb.a"), &script)
}

/// Writes `librocksdb.a` as an archive, because Apple's linker reads no scripts. That linker
/// rescans libraries, but may keep the unoptimised copy of a function from a header.
fn write_archive(mut compiler: cc::Build, hot: &[PathBuf], cold: &[PathBuf]) -> Result<(), String> {
    compiler
        .objects(hot.iter().chain(cold))
        // `librocksdb-sys` names the library to the linker.
        .cargo_metadata(false)
        .try_compile("rocksdb")
        .map_err(|error| format!("cannot write librocksdb.a: {error}"))
}

struct Source {
    name: String,
    bytes: u64,
}

impl Source {
    fn is_hot(&self) -> bool {
        let name = self.name.trim_start_matches("rocksdb/");
        !is_hot_only() || HOT.iter().any(|start| name.starts_with(start))
    }
}

fn bytes(sources: &[Source]) -> u64 {
    sources.iter().map(|source| source.bytes).sum()
}

/// The library's sources, in the order of the package's source list.
fn sources(package: &Path) -> Result<Vec<Source>, String> {
    let list = read(&package.join("rocksdb_lib_sources.txt"))?;
    let sum = checksum(&list);
    if sum != SOURCES_READ {
        return Err(format!(
            "this version of librocksdb-sys has other sources: compare rocksdb_lib_sources.txt in {} with NOT_CORE and \
             HOT in {}, then set SOURCES_READ to {sum:#x}",
            package.display(),
            file!()
        ));
    }
    let is_left_out = |name: &str| {
        cfg!(feature = "core-only") && NOT_CORE.iter().any(|start| name.starts_with(start))
    };
    list.lines()
        .filter(|name| !is_left_out(name))
        .map(|line| match line.trim() {
            // RocksDB's own build generates this file. The package ships a pregenerated copy.
            "util/build_version.cc" => "build_version.cc".to_owned(),
            name => format!("rocksdb/{name}"),
        })
        .map(|name| {
            let path = package.join(&name);
            let bytes = fs::metadata(&path)
                .map_err(|error| format!("{}: {error}", path.display()))?
                .len();
            Ok(Source { name, bytes })
        })
        .collect()
}

/// Splits the sources into parts of about `part_bytes`. Adjacent sources stay together, since they
/// include the same headers.
fn split(sources: Vec<Source>, part_bytes: u64) -> Vec<Vec<Source>> {
    let total = bytes(&sources);
    let parts = ((total + part_bytes / 2) / part_bytes).max(1);
    let mut split: Vec<Vec<Source>> = (0..parts).map(|_| Vec::new()).collect();
    let mut before = 0;
    for source in sources {
        let part = before * parts / total.max(1);
        before += source.bytes;
        split[part as usize].push(source);
    }
    split
}

/// Mirrors the settings of `build_rocksdb` in `librocksdb-sys`'s build script, for Linux or macOS
/// with the `lz4` feature.
fn compiler(package: &Path) -> Result<cc::Build, String> {
    let target = variable("TARGET")?;
    let of_system: &[&str] = if target.contains("linux") {
        &[
            "OS_LINUX",
            "ROCKSDB_PLATFORM_POSIX",
            "ROCKSDB_LIB_IO_POSIX",
            "ROCKSDB_SCHED_GETCPU_PRESENT",
            "ROCKSDB_AUXV_GETAUXVAL_PRESENT",
            "ROCKSDB_FALLOCATE_PRESENT",
            "ROCKSDB_RANGESYNC_PRESENT",
        ]
    } else if is_for_macos() {
        &[
            "OS_MACOSX",
            "ROCKSDB_PLATFORM_POSIX",
            "ROCKSDB_LIB_IO_POSIX",
            // `librocksdb-sys` lacks this. A plain fsync on macOS leaves the data in the disk's
            // cache.
            "HAVE_FULLFSYNC",
        ]
    } else {
        return Err(format!(
            "RocksDB is compiled in large files for Linux and macOS alone, not for {target}: set ROCKSDB_COMPILE=1"
        ));
    };

    let mut build = cc::Build::new();
    build
        .cpp(true)
        .std("c++20")
        // Huge pages for the heap reduce Clang's memory stalls.
        .env("GLIBC_TUNABLES", "glibc.malloc.hugetlb=1")
        // Clang's LLVM is not rustc's, so the two cannot share profile data.
        .inherit_rustflags(false)
        .debug(false)
        .warnings(false)
        .include(package.join("rocksdb/include"))
        .include(package.join("rocksdb"))
        .include(package)
        .flag("-include")
        .flag("cstdint");
    for (name, value) in [
        ("NDEBUG", Some("1")),
        ("LZ4", Some("1")),
        ("HAVE_ALIGNED_NEW", None),
        ("HAVE_UINT128_EXTENSION", None),
    ] {
        build.define(name, value);
    }
    for name in of_system {
        build.define(name, None);
    }

    let features = env::var("CARGO_CFG_TARGET_FEATURE").unwrap_or_default();
    let has = |feature| features.split(',').any(|other| other == feature);
    match variable("CARGO_CFG_TARGET_ARCH")?.as_str() {
        "x86_64" => {
            for (feature, flag) in [
                ("sse2", "-msse2"),
                ("sse4.1", "-msse4.1"),
                ("sse4.2", "-msse4.2"),
                ("avx2", "-mavx2"),
                ("bmi1", "-mbmi"),
                ("lzcnt", "-mlzcnt"),
                ("pclmulqdq", "-mpclmul"),
            ] {
                if has(feature) {
                    build.flag(flag);
                }
            }
        }
        // RocksDB detects these instructions at run time, so they need not be target features.
        // Without them, checksums are 13 times slower.
        "aarch64" => {
            build.flag("-march=armv8-a+crc+aes+crypto");
        }
        _ => {}
    }
    Ok(build)
}

fn check_settings(package: &Path) -> Result<(), String> {
    let path = package.join("build.rs");
    let script = read(&path)?;
    let settings = script
        .split_once("fn build_rocksdb() {")
        .and_then(|(_, rest)| rest.split_once("\n}\n"))
        .map(|(settings, _)| settings)
        .ok_or_else(|| {
            format!(
                "{} has no `build_rocksdb` any more: see how RocksDB is compiled now",
                path.display()
            )
        })?;
    let sum = checksum(settings);
    if sum == SETTINGS_READ {
        return Ok(());
    }
    Err(format!(
        "this version of librocksdb-sys may compile RocksDB with other settings than {}: compare `build_rocksdb` in {} \
         with `compiler` there, then set SETTINGS_READ to {sum:#x}",
        file!(),
        path.display()
    ))
}

/// FNV-1a.
fn checksum(text: &str) -> u64 {
    text.bytes().fold(0xcbf2_9ce4_8422_2325, |sum, byte| {
        (sum ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

fn variable(name: &str) -> Result<String, String> {
    env::var(name).map_err(|_| {
        format!("cargo did not set {name}: does this version of the crate behind it tell it?")
    })
}

fn read(path: &Path) -> Result<String, String> {
    fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))
}

/// Preserves the mtime of an unchanged file, so that timestamp-based tools do not recompile it.
fn write_if_changed(path: &Path, text: &str) -> Result<(), String> {
    if fs::read_to_string(path).is_ok_and(|old| old == text) {
        return Ok(());
    }
    fs::write(path, text).map_err(|error| format!("{}: {error}", path.display()))
}
