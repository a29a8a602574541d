//! Values of single settings.

use proto::four_letter::Command::{Alrm, Isro, Mbrs, Mntr, Rprt, Ruok, Srvr, Stat, Wchp};

use super::*;

#[test]
fn the_sample_configuration_is_read_without_a_warning() {
    let text = "tickTime=2000\ninitLimit=10\nsyncLimit=5\ndataDir=/tmp/zookeeper\nclientPort=2181\n\
                maxClientCnxns=60\nautopurge.snapRetainCount=3\nautopurge.purgeInterval=1\n";
    let loaded = try_read(
        text,
        "-Xmx1000m -Dzookeeper.log.dir=/l -Djava.net.preferIPv4Stack=true",
    )
    .unwrap();
    assert_eq!(warnings(&loaded), Vec::<String>::new());
    let config = loaded.0;
    assert_eq!(
        (
            config.tick,
            config.session_timeout_min,
            config.session_timeout_max
        ),
        (millis(2000), millis(4000), millis(40_000))
    );
    assert_eq!(config.data_dir, PathBuf::from("/tmp/zookeeper"));
    assert_eq!(config.data_log_dir, config.data_dir);
    assert_eq!(config.source.text, text);
    assert!(!config.is_distributed());
}

#[test]
fn the_compatibility_suites_configuration_has_no_warning() {
    let text = "clientPortAddress=127.0.0.1\nadmin.enableServer=false\n4lw.commands.whitelist=*\nmaxClientCnxns=0";
    let loaded = read(text);
    assert_eq!(warnings(&loaded), Vec::<String>::new());
    assert_eq!(
        loaded.0.client_address.unwrap().to_string(),
        "127.0.0.1:2181"
    );
    assert!(loaded.0.reloadable.four_letter_whitelist.contains(&Wchp));
}

#[test]
fn defaults() {
    let (config, _) = read("");
    assert_eq!(config.tick, millis(3000));
    assert_eq!(
        (config.session_timeout_min, config.session_timeout_max),
        (millis(6000), millis(60_000))
    );
    assert_eq!(
        (
            config.reloadable.connections_per_ip_max,
            config.reloadable.connections_max
        ),
        (60, 0)
    );
    assert_eq!(
        config.client_address,
        Some(ListenAddress {
            host: None,
            port: 2181
        })
    );
    assert_eq!(config.listen_backlog, None);
    assert_eq!(
        (config.frame_bytes_max, config.frame_bytes_extra),
        (1_048_575, 1_048_575)
    );
    assert_eq!(config.global_outstanding_limit, 1000);
    assert_eq!(config.sessionless_timeout, millis(10_000));
    assert!(config.force_sync && config.tree_digest_enabled && config.close_session_txn_enabled);
    assert_eq!(
        (
            config.group_commit.flush_delay,
            config.group_commit.write_queue_poll,
            config.group_commit.batch_max
        ),
        (None, millis(0), 1000)
    );
    assert_eq!(config.fsync_warning_threshold, millis(1000));
    assert_eq!(
        config.reloadable.four_letter_whitelist,
        [Srvr, Alrm, Rprt, Mbrs].into()
    );
    assert!(!config.skip_acl && !config.reloadable.enforce_quota && !config.extended_types_enabled);
    assert_eq!(config.auth.digest_algorithm, "SHA1");
    assert!(config.auth.digest_enabled && config.reloadable.super_digest.is_none());
    assert_eq!(config.container.never_used_max, None);
    assert_eq!(config.container.deletions_per_minute_max, 10_000);
    assert_eq!(config.large_request.threshold_bytes, usize::MAX);
    assert_eq!(config.large_request.in_flight_bytes_max, 104_857_600);
    assert!(config.request_throttle.is_none() && config.connection_throttle.is_none());

    let (config, _) = read("request_throttle_max_requests=1\nconnection_throttle_tokens=5");
    let requests = config.request_throttle.unwrap();
    assert_eq!((requests.stall, requests.op_wait), (millis(100), None));
    let connections = config.connection_throttle.unwrap();
    assert_eq!((connections.tokens_max, connections.freeze), (5, None));
    assert_eq!(connections.new_session_tokens, 1);
    assert_eq!(connections.renewed_session_tokens, 1);
}

#[test]
fn values_reach_their_fields() {
    let text = "clientPortAddress=localhost\nclientPortListenBacklog=128\nclientTcpKeepAlive=TRUE\n\
        minSessionTimeout=100\nmaxSessionTimeout=200\nmaxClientCnxns=-1\nmaxCnxns=9\n\
        nio.sessionlessCnxnTimeout=7\nglobalOutstandingLimit=8\njute.maxbuffer=0x100\n\
        jute.maxbuffer.extrasize=5\nflushDelay=30\nmaxBatchSize=4\nfsync.warningthresholdms=20\n\
        digest.enabled=false\ncloseSessionTxn.enabled=false\n4lw.commands.whitelist=ruok, stat,mntr\n\
        DigestAuthenticationProvider.superDigest=super:abc=\nDigestAuthenticationProvider.digestAlg=SHA-256\n\
        ensembleAuthName=a,b\nenforceQuota=true\nextendedTypesEnabled=true\n\
        znode.container.checkIntervalMs=11\nznode.container.maxPerMinute=12\nznode.container.maxNeverUsedIntervalMs=13\n\
        request_throttle_max_requests=14\nrequest_throttle_stall_time=15\nrequest_throttle_drop_stale=false\n\
        request_stale_latency_check=true\nthrottled_op_wait_time=16\nlargeRequestThreshold=17\n\
        largeRequestMaxBytes=18\nmultiRead.maxOps=21\nmultiRead.maxResponseBytes=-1\nmaxResponseCacheSize=-5\nmaxGetChildrenResponseCacheSize=19\n\
        reconfigEnabled=true\nreadonlymode.enabled=true\ndatadir.autocreate=false\ndataLogDir=/l\n\
        autopurge.purgeInterval=90m\nautopurge.snapRetainCount=5\ncommitLogCount=1000\nnio.numSelectorThreads=6";
    let (c, findings) = read(text);
    assert!(
        findings.iter().all(|finding| !finding.impact.is_warning()
            || finding.line.is_none()
            || finding.text.contains(" no effect: ")),
        "{findings:?}"
    );
    assert_eq!(c.client_address.unwrap().host.as_deref(), Some("localhost"));
    assert_eq!((c.listen_backlog, c.client_threads_min), (Some(128), 6));
    assert!(c.client_tcp_keepalive);
    assert_eq!(
        (c.session_timeout_min, c.session_timeout_max),
        (millis(100), millis(200))
    );
    assert_eq!(
        (
            c.reloadable.connections_per_ip_max,
            c.reloadable.connections_max
        ),
        (0, 9)
    );
    assert_eq!(
        (c.sessionless_timeout, c.global_outstanding_limit),
        (millis(7), 8)
    );
    assert_eq!((c.frame_bytes_max, c.frame_bytes_extra), (256, 5));
    assert_eq!(
        (
            c.group_commit.flush_delay,
            c.group_commit.write_queue_poll,
            c.group_commit.batch_max
        ),
        (Some(millis(30)), millis(10), 4)
    );
    assert_eq!(c.fsync_warning_threshold, millis(20));
    assert!(!c.tree_digest_enabled && !c.close_session_txn_enabled && !c.data_dir_autocreate);
    assert_eq!(
        c.reloadable.four_letter_whitelist,
        [Srvr, Alrm, Rprt, Mbrs, Isro, Ruok, Stat, Mntr].into()
    );
    assert_eq!(
        c.reloadable.super_digest.as_ref().map(Secret::reveal),
        Some("super:abc=")
    );
    assert!(!format!("{:?} {:?}", c.auth, c.source).contains("abc"));
    assert_eq!(c.auth.digest_algorithm, "SHA-256");
    assert_eq!(c.auth.ensemble_names.as_deref(), Some("a,b"));
    assert!(
        c.reloadable.enforce_quota
            && c.extended_types_enabled
            && c.reconfig_enabled
            && c.read_only_mode
    );
    let Container {
        check_interval,
        deletions_per_minute_max,
        never_used_max,
    } = c.container;
    assert_eq!(
        (check_interval, deletions_per_minute_max, never_used_max),
        (millis(11), 12, Some(millis(13)))
    );
    let throttle = c.request_throttle.unwrap();
    assert_eq!((throttle.requests_max, throttle.stall), (14, millis(15)));
    assert!(!throttle.drop_stale && throttle.stale_latency_check);
    assert_eq!(throttle.op_wait, Some(millis(16)));
    assert_eq!(
        (
            c.large_request.threshold_bytes,
            c.large_request.in_flight_bytes_max
        ),
        (17, 18)
    );
    assert_eq!(
        (c.multi_read.ops_max, c.multi_read.response_bytes_max),
        (21, 0)
    );
    assert_eq!(c.data_log_dir, PathBuf::from("/l"));
    assert_eq!(c.log_retention, Some(millis(5_400_000)));
    assert_eq!(c.retained_txns_min, 1000);
}

#[test]
fn file_limits_apply_only_if_set_and_positive() {
    let unset = crate::Files {
        retained_snapshots: 3,
        snapshot_txns: None,
        snapshot_log_bytes: None,
        log_file_bytes: None,
        trusts_missing_snapshot: false,
        snapshot_at_stop: false,
    };
    assert_eq!(read("").0.files, unset);
    let disabled = "autopurge.snapRetainCount=1\nsnapSizeLimitInKb=0\ntxnLogSizeLimitInKb=-1";
    assert_eq!(read(disabled).0.files, unset);
    let text = "autopurge.snapRetainCount=5\nsnapCount=7\nsnapSizeLimitInKb=2\ntxnLogSizeLimitInKb=1\n\
                snapshot.trust.empty=true\nsnapshot.atStop=true";
    let set = crate::Files {
        retained_snapshots: 5,
        snapshot_txns: Some(7),
        snapshot_log_bytes: Some(2048),
        log_file_bytes: Some(1024),
        trusts_missing_snapshot: true,
        snapshot_at_stop: true,
    };
    assert_eq!(read(text).0.files, set);
}

#[test]
fn autopurge_is_on_unless_it_is_set_to_0() {
    assert_eq!(read("").0.log_retention, Some(millis(0)));
    assert_eq!(read("autopurge.purgeInterval=0").0.log_retention, None);
    assert_eq!(
        read("autopurge.purgeInterval=2").0.log_retention,
        Some(millis(7_200_000))
    );
    let loaded = read("autopurge.snapRetainCount=2");
    assert_eq!(
        warnings(&loaded),
        ["./zoo.cfg:3: Invalid autopurge.snapRetainCount: 2. Defaulting to 3"]
    );
}

#[test]
fn connection_weights_are_raised_to_the_local_one() {
    let text = "connection_throttle_weight_enabled=true\nconnection_throttle_local_session_weight=3\n\
                connection_throttle_global_session_weight=1\nconnection_throttle_renew_session_weight=4\n\
                connection_throttle_tokens=2";
    let loaded = read(text);
    let throttle = loaded.0.connection_throttle.unwrap();
    assert_eq!((throttle.tokens_max, throttle.fill_tokens), (6, 3));
    assert_eq!(throttle.new_session_tokens, 3);
    assert_eq!(throttle.renewed_session_tokens, 4);
    assert!(warnings(&loaded)[0].contains("global_session_weight 1 is raised to 3"));
    let zero = read("connection_throttle_global_session_weight=0");
    assert!(warnings(&zero)[0].contains("the default of 3 is used"));
}

#[test]
fn bad_property_values_fall_back_as_in_java_and_say_so() {
    let warning = only_warning("globalOutstandingLimit=lots");
    assert_eq!(
        warning,
        "./zoo.cfg:3: globalOutstandingLimit: For input string: \"lots\": expected a whole number up to \
         2147483647; the default of 1000 is used"
    );
    let yes = read("enforceQuota=yes");
    assert!(!yes.0.reloadable.enforce_quota);
    assert!(warnings(&yes)[0].contains("'yes' counts as false"));
}

#[test]
fn yes_no_switches_need_the_exact_word() {
    assert!(!read("forceSync=no").0.force_sync);
    assert!(read("forceSync=yes").0.force_sync);
    let loud = only_warning("forceSync=no");
    assert!(loud.contains("LOSES"), "{loud}");
    for other in ["false", "NO", "0"] {
        let loaded = read(&format!("forceSync={other}"));
        assert!(loaded.0.force_sync);
        assert!(warnings(&loaded)[0].contains("only the exact word no changes anything"));
    }
    assert!(read("skipACL=yes").0.skip_acl);
    assert!(only_warning("skipACL=yes").contains("ACL checks will be skipped"));
    assert!(!read("skipACL=true").0.skip_acl);
    assert!(only_warning("skipACL=true").contains("only the exact word yes"));
}

#[test]
fn unknown_four_letter_command_causes_a_warning() {
    let loaded = read("4lw.commands.whitelist=ruok,foo");
    assert!(warnings(&loaded)[0].contains("there is no command foo"));
    assert!(loaded.0.reloadable.four_letter_whitelist.contains(&Ruok));
    assert!(!loaded.0.reloadable.four_letter_whitelist.contains(&Stat));
}

#[test]
fn address_family_is_preferred_as_in_the_jvm() {
    use base::address_family::PreferredFamily::{Ipv4, Ipv4Only, Ipv6, System};
    for (flags, family) in [
        ("", Ipv4),
        ("-Djava.net.preferIPv6Addresses=TRUE", Ipv6),
        ("-Djava.net.preferIPv6Addresses=system", System),
        (
            "-Djava.net.preferIPv6Addresses=true -Djava.net.preferIPv4Stack=true",
            Ipv4Only,
        ),
    ] {
        let (config, _) = try_read("dataDir=/d\nclientPort=2181", flags).unwrap();
        assert_eq!(config.preferred_family, family, "{flags}");
    }
}
