//! Random logins, password changes and waits against a model of the session, and random damage to the frames of logins.

use bytes::Bytes;
use millrace_support::SeededRng;
use millrace_types::{SaslMechanism, ScramMechanism};

use super::client::{Client, attribute, authenticate, bearer, broker, frame, prove, set_password};

const LIFETIME: u64 = 1_000;

/// Returns the seeds to try. `MILLRACE_LOGIN_SEEDS` sets their number for a longer search.
fn seeds() -> std::ops::Range<u64> {
    0..std::env::var_os("MILLRACE_LOGIN_SEEDS").map_or(150, |seeds| seeds.to_str().unwrap().parse().unwrap())
}

fn pick<T: Copy>(rng: &mut SeededRng, items: &[T]) -> T {
    items[usize::try_from(rng.below(items.len() as u64)).unwrap()]
}

/// The model of a session.
#[derive(Clone, Copy)]
struct Modelled {
    mechanism: SaslMechanism,
    user: usize,
    ends: u64,
    password: u64,
}

#[test]
fn requests_are_served_exactly_while_the_model_has_a_session() {
    const USERS: [&str; 2] = ["alice", "bob"];
    let shared = broker(&[("connections.max.reauth.ms", "1000")]);
    let mut passwords = [0; 2];
    let mut renew = |user: usize| {
        passwords[user] += 1;
        let password = passwords[user].to_string();
        for hash in ScramMechanism::EVERY.iter() {
            set_password(&shared, USERS[user], *hash, &password);
        }
        passwords
    };
    renew(0);
    let mut current = renew(1);
    let mut served = 0;
    for seed in seeds() {
        let mut rng = SeededRng::congruential(seed);
        let mut client = Client::new(&shared);
        let mut session = None::<Modelled>;
        client.version = pick(&mut rng, &[None, Some(0), Some(1), Some(2)]);
        while client.closed.is_none() {
            match rng.below(if session.is_some() { 12 } else { 6 }) {
                0..=3 => {
                    let other = (pick(&mut rng, SaslMechanism::EVERY), pick(&mut rng, &[0, 1]));
                    let same = session.map(|session| (session.mechanism, session.user));
                    let (mechanism, user) = match same {
                        Some(same) if rng.below(10) > 0 => same,
                        _ => other,
                    };
                    let is_right = rng.below(10) > 0;
                    let secret = match mechanism {
                        SaslMechanism::OAuthBearer if is_right => format!("{};idp;kafka;99999999;", USERS[user]),
                        _ => (current[user] - u64::from(!is_right)).to_string(),
                    };
                    let expected = is_right && same.is_none_or(|same| same == (mechanism, user));
                    assert_eq!(client.log_in(mechanism, USERS[user], &secret).is_ok(), expected, "seed {seed}");
                    assert_eq!(client.closed.is_none(), expected, "seed {seed}");
                    session = Some(Modelled { mechanism, user, ends: client.ms + LIFETIME, password: current[user] });
                }
                4 => current = renew(pick(&mut rng, &[0, 1])),
                6 | 7 => client.advance(rng.below(LIFETIME)),
                _ => {
                    let expected = session.is_some_and(|session| {
                        let is_token = session.mechanism == SaslMechanism::OAuthBearer;
                        client.ms < session.ends && (is_token || session.password == current[session.user])
                    });
                    assert_eq!(client.is_served(), expected, "seed {seed}");
                    served += u64::from(expected);
                }
            }
        }
    }
    assert!(served > seeds().end / 2, "only {served} requests were served");
}

/// Changes, inserts or removes a few bytes.
fn damage(rng: &mut SeededRng, bytes: &[u8]) -> Bytes {
    let mut bytes = bytes.to_vec();
    for _ in 0..=rng.below(3) {
        let at = usize::try_from(rng.below(bytes.len() as u64 + 1)).unwrap();
        let byte = pick(rng, b"\0\x01,=an \x7f\xc3\xff");
        match rng.below(8) {
            0 => bytes.truncate(at),
            1..=3 => bytes.insert(at, byte),
            _ => drop(bytes.splice(at..bytes.len().min(at + 1), (byte != b'a').then_some(byte))),
        }
    }
    bytes.into()
}

#[test]
fn damaged_frames_without_the_password_are_answered_or_close_the_connection() {
    let shared = broker(&[]);
    for seed in 0..10 * seeds().end {
        let mut rng = SeededRng::congruential(seed);
        let mut client = Client::new(&shared);
        let mechanism = pick(&mut rng, SaslMechanism::EVERY);
        client.version = pick(&mut rng, &[None, None, Some(0), Some(2)]);
        client.shake_hands(mechanism);
        let token = match mechanism.scram() {
            Some(hash) if rng.below(2) == 0 => {
                let challenge = client.token("n,,n=alice,r=x").unwrap();
                let last = format!("c=biws,r={}", attribute(&challenge, "r"));
                prove(hash, "wrong", ["n=alice,r=x", &challenge, &last]).0
            }
            Some(_) => "n,a=al=2Cice,n=al=2Cice,r=x,e=1".to_owned(),
            None if mechanism == SaslMechanism::Plain => "alice\0alice\0XYZWXYZW".to_owned(),
            None => bearer("alice;elsewhere;kafka;9000;"),
        };
        let whole =
            client.version.map_or_else(|| token.clone().into(), |version| frame(version, &authenticate(&token)));
        for _ in 0..2 {
            if client.closed.is_none() {
                client.received.clear();
                client.send(damage(&mut rng, &whole));
                client.settle();
                assert!(client.closed.is_some() || client.received.len() == 1, "seed {seed}");
            }
        }
        assert!(client.closed.is_some() && !client.core.is_authenticated(), "seed {seed}");
        assert_eq!(client.audits.len(), 1, "seed {seed}");
    }
}
