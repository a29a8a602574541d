#![allow(clippy::unwrap_used)]

use super::*;

fn variables(text: &str) -> Variables {
    text.split(' ')
        .filter_map(|pair| pair.split_once('='))
        .collect()
}

fn generated(image: Image, text: &str) -> Result<ZooCfg> {
    generate(image, &variables(text), Path::new("/d"), Path::new("/l"))
}

#[test]
fn each_key_has_a_variable_in_each_image() {
    let regular = KEYS
        .iter()
        .map(|key| (key.replace('.', "_").to_uppercase(), *key));
    let irregular = IRREGULAR.iter().map(|(name, key)| (name.to_string(), *key));
    for (name, key) in regular.chain(irregular) {
        for image in [Image::Official, Image::Bitnami, Image::Confluent] {
            for prefix in ["ZOO", "ZOOKEEPER"] {
                let config = generated(image, &format!("{prefix}_{name}=77")).unwrap();
                assert_eq!(config.get(key), Some("77"), "{prefix}_{name}");
                assert!(config.ignored.is_empty());
            }
        }
    }
}

#[test]
fn options_apply_only_while_their_feature_is_on() {
    for Feature {
        switch, options, ..
    } in FEATURES
    {
        for (name, key) in *options {
            for (state, expected) in [("Yes", Some("77")), ("no", None)] {
                let config =
                    generated(Image::Bitnami, &format!("{switch}={state} {name}=77")).unwrap();
                assert_eq!(config.get(key), expected, "{name}");
            }
        }
    }
}

#[test]
fn unknown_variables_are_reported_and_those_about_security_stop_the_start() {
    let services = "ZOO_TLS_PORT=tcp://a:1 ZOO_TLS_SERVICE_HOST=a ZOO_TLS_SERVICE_PORT_X=1 ZOO_TLS_PORT_1_TCP_PORT=1";
    let config = generated(
        Image::Official,
        &format!("{services} ZOO_HEAP_SIZE=1 ZOO_TLS_X=no HOME=/"),
    )
    .unwrap();
    assert_eq!(config.ignored, ["ZOO_HEAP_SIZE", "ZOO_TLS_X"]);
    for word in SECURITY_WORDS {
        assert!(
            generated(Image::Official, &format!("ZOO_{word}_X=yes")).is_err(),
            "{word}"
        );
    }
}

#[test]
fn members_in_each_notation() {
    for (image, text, expected) in [
        (
            Image::Official,
            "ZOO_PORT=2190",
            "server.1=localhost:2888:3888;2190",
        ),
        (
            Image::Official,
            "ZOO_SERVERS=server.4=a:1:2;3\nserver.5=b:1:2;3",
            "server.4=a:1:2;3 server.5=b:1:2;3",
        ),
        (Image::Bitnami, "ZOO_SERVERS=a:1:2", ""),
        (
            Image::Bitnami,
            "ZOO_SERVERS=a:1:2,b:1:2::7",
            "server.1=a:1:2;2181 server.7=b:1:2;2181",
        ),
        (
            Image::Confluent,
            "ZOOKEEPER_SERVERS=a:1:2;b:1:2 ZOOKEEPER_GROUPS=1:2",
            "server.1=a:1:2 server.2=b:1:2 group.1=1:2",
        ),
    ] {
        assert_eq!(
            generated(image, text).unwrap().member_lines.join(" "),
            expected
        );
    }
}

#[test]
fn passwords_are_quoted() {
    let text = jaas(&variables(
        r#"ZOO_ENABLE_AUTH=yes ZOO_SERVER_USERS=a,b ZOO_SERVER_PASSWORDS=1;"\"#,
    ))
    .unwrap();
    assert!(
        text.ends_with("user_a=\"1\"\nuser_b=\"\\\"\\\\\"; };\n"),
        "{text}"
    );
}

/// The server's view of a generated file: the last line of a key counts.
fn read_back(config: &ZooCfg) -> BTreeMap<String, String> {
    let entries = config::properties::parse(config.to_string().as_bytes()).unwrap();
    BTreeMap::from_iter(entries.into_iter().map(|entry| (entry.key, entry.value)))
}

/// A feature's value for a key, a user's value, and whether that of the user is the weaker.
fn conflicts(key: &str) -> Vec<(&'static str, &'static str, bool)> {
    let is_switch = key == "sslQuorum" || key.ends_with("Sasl") || key.ends_with("SASLAuth");
    if key.ends_with(".clientAuth") {
        vec![
            ("need", "want", true),
            ("need", "none", true),
            ("WANT", "none", true),
            ("none", "maybe", true),
            ("none", "want", false),
            ("want", "NEED", false),
        ]
    } else if is_switch {
        vec![
            ("true", "false", true),
            ("true", "1", true),
            ("true", "TRUE", false),
        ]
    } else if key == "secureClientPort" {
        vec![("77", "0", true), ("77", "-1", true), ("77", "78", false)]
    } else if key.starts_with("authProvider.") {
        vec![("", "78", true)]
    } else {
        vec![("77", "78", false)]
    }
}

#[test]
fn setting_of_the_user_wins_over_a_feature_unless_it_is_weaker() {
    for feature in FEATURES {
        let fixed = feature.settings.iter().map(|(key, _)| *key);
        for key in fixed.chain(feature.options.iter().map(|(_, key)| *key)) {
            for (own, users, is_weaker) in conflicts(key) {
                let mut on = format!("{}=yes", feature.switch);
                if let Some((option, _)) = feature.options.iter().find(|(_, of)| *of == key) {
                    on += &format!(" {option}={own}");
                }
                let alone = read_back(&generated(Image::Bitnami, &on).unwrap());
                let check = |setting: String, wins: bool, is_logged: bool| {
                    let text = format!("{on} {setting}");
                    let config = generated(Image::Bitnami, &text).unwrap();
                    let expected = if wins { users } else { &alone[key] };
                    assert_eq!(read_back(&config)[key], expected, "{text}");
                    let lines = config.overridden.iter();
                    let named = Vec::from_iter(lines.map(|line| line.contains(key)));
                    assert_eq!(named, vec![true; is_logged.into()], "{text}");
                };

                let mut spellings = vec![
                    format!("ZOO_CFG_EXTRA={key}={users}"),
                    format!("ZOO_CFG_EXTRA={key}:{users}"),
                ];
                if !key.contains('_') {
                    spellings.push(format!("ZOO_CFG_{}={users}", key.replace('.', "_")));
                }
                let name = key.replace('.', "_").to_uppercase();
                if key_of(&name).is_some() {
                    spellings.extend(["ZOO", "ZOOKEEPER"].map(|of| format!("{of}_{name}={users}")));
                }
                for setting in spellings {
                    let has_two_values = on.contains(' ') && users != own;
                    check(setting, !is_weaker, is_weaker || has_two_values);
                }

                for name in ["JVMFLAGS", "SERVER_JVMFLAGS"] {
                    check(format!("{name}=-Dzookeeper.{key}={users}"), false, true);
                }
                // The server itself warns that this is another key.
                check(
                    format!("ZOO_CFG_EXTRA=zookeeper.{key}={users}"),
                    false,
                    false,
                );
                check(format!("ZOO_CFG_EXTRA={key}="), false, false);
            }
        }
    }
}

#[test]
fn provider_of_the_user_is_kept_beside_that_of_sasl() {
    for (setting, count) in [
        ("ZOO_CFG_EXTRA=authProvider.1=Own", 2),
        ("ZOOKEEPER_AUTH_PROVIDER_1=Own", 2),
        ("ZOOKEEPER_AUTH_PROVIDER_SASL=Own", 2),
        ("JVMFLAGS=-Dzookeeper.authProvider.1=Own", 1),
    ] {
        let config = generated(Image::Bitnami, &format!("ZOO_ENABLE_AUTH=yes {setting}")).unwrap();
        let mut providers = read_back(&config);
        providers.retain(|key, _| key.starts_with("authProvider."));
        assert_eq!(providers.len(), count, "{setting}");
        assert!(providers.values().any(|class| class.contains(".SASL")));
        assert!(config.overridden.is_empty(), "{setting}");
    }
}
