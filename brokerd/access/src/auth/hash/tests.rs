#![allow(clippy::unwrap_used)]

use super::*;

/// Hashes of the password `right`, made by the named program, the C library or Python.
const SAMPLE_HASHES: [(&str, &str); 17] = [
    (
        "mosquitto 2.0",
        "$7$101$q7lheROugXDTmB+5$\
         yO0tzqjcTRrlQahrxsqo7j5I32iPOhT3JtilDbc3CozB1C072KISuRug97kWoMl3mINaVavxWU7gPAZ1c3lKqQ==",
    ),
    (
        "mosquitto 2.1, with a salt of 64 bytes",
        "$argon2id$v=19$m=64,t=1,p=1$\
         AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8gISIjJCUmJygpKissLS4vMDEyMzQ1Njc4OTo7PD0+Pw$\
         yWrLVbvKCQOPxNOTnt9MHta/L897b9eYTKY9L1xU4nzUkYtqgizioge5p9beQi7IicNAkRTye0m7JYDA8Qt2IQ",
    ),
    (
        "mosquitto 1",
        "$6$89Ixe7sSxT7iaTFx$NzMk+LBdlEzPfPSZyOqK0KDhH3gq5DAjbxX/3qndZeeJdkYBytUNqLlmFE7tFSAaCAC+qYZrGtKEqRKm1FmN1A==",
    ),
    ("bcrypt", "$2b$04$abcdefghijklmnopqrstuuFmEfrkTQnczNzw475xE2VhDrK1uwJiC"),
    ("bcrypt of Apache", "$2y$05$abcdefghijklmnopqrstuu8xaCxxL82bnl.UY74PMksDxIJShppPC"),
    (
        "EMQX, as it is set at first",
        "$sha256:prefix$de1024f462fb83910fd13151bd4bd235$5d5ad6b49991058f76455600fa1e93af4790a19ace478344edeed4d439ffef2b",
    ),
    (
        "EMQX",
        "$sha256:suffix$de1024f462fb83910fd13151bd4bd235$19C3290412B7519C83A6DCC68C4685C648246036D050ABF96B842009A5BEECEF",
    ),
    (
        "EMQX",
        "$sha512:prefix$de1024f462fb83910fd13151bd4bd235$855614ab7c9c996fde57f8b266d3ac45f52e463c906617cd5177f361ccfb2c00\
         e1db6d81fc86fbc04a5d7ef62ccf898968cf416a05bbfff3ab8ded13c7f58c28",
    ),
    (
        "EMQX",
        "$sha512:suffix$de1024f462fb83910fd13151bd4bd235$04b457f6ba33aefd079215bbe683c6de5f961f9da7165e281f4a87c60df0f7de\
         d31eebba372e24a23c1e484fd4aacb7f4e940fd3c7384399ca4891a9d3158a58",
    ),
    (
        "EMQX",
        "$pbkdf2:sha256:4096$de1024f462fb83910fd13151bd4bd235$985d22b3cde3a41222e52e3559ad7e223db4cc98ded5ae2d54085178c23d8932",
    ),
    ("EMQX, whose salt is any text", TEXT_SALT_HASH),
    (
        "EMQX 4, whose salt is no text",
        "$sha256:prefix:hex$ff000102$226dc50d04069d2c868e7435a4158094da329b211ff20b3d44aa776c970a2c51",
    ),
    (
        "mosquitto-go-auth",
        "PBKDF2$sha512$100$yMnKy8zNzs/Q0dLT1NXW1w==$\
         XWXBnIF8njYFUBFrgvk1WlTVjsolVBK19O47GeINkLV4yzAELshhnPBJFMWxNU20qxCPVavXMYn6H5TuoTARUw==",
    ),
    (
        "mosquitto-go-auth, with a text salt that is valid base64",
        "PBKDF2$sha512$100$saltsalt$z/wBTu5hYqqJiOYGiBJF8lRR4EmjaXZfBi6Mv8AxXgg=",
    ),
    (
        "mosquitto-go-auth, with another text salt",
        "PBKDF2$sha256$100$sält!$8glvuXJSs9KYSK4rFWjFN3B/oe+RjmGV0ov6Degl0DA=",
    ),
    ("Django", "pbkdf2_sha256$100$saltsalt$EcRqwGOBGHYpTXz9HPAr5H+/9dC4I8TOuUTPyZrPSWw="),
    ("Django", "pbkdf2_sha1$100$saltsalt$gKU52eoBR1KU6v8IoSmdDNtEgrE="),
];
const TEXT_SALT_HASH: &str = "$sha256:prefix$sa$lt:$f017f895c1e1fb1d72e37c122007d96354e937cceb99ecd2765ca86884aea164";

#[test]
fn hashes_of_other_brokers_verify() {
    for (from, text) in SAMPLE_HASHES {
        let hash = Hash::parse(text).map_err(|why| format!("{from}: {text}: {why}")).unwrap();
        let fits = |password: &[u8]| hash.verify(password, &mut Vec::new());
        assert!(fits(b"right"), "{from}: {text}");
        assert!(!fits(b"wrong") && !fits(b"") && !fits(b"right "), "{from}: {text}");
    }
}

#[test]
fn invalid_or_costly_hash_is_refused() {
    let why = |text: &str| Hash::parse(text).err().unwrap();
    let (pbkdf2, bcrypt, emqx) = (SAMPLE_HASHES[0].1, SAMPLE_HASHES[3].1, SAMPLE_HASHES[5].1);
    let (go_auth, django) = (SAMPLE_HASHES[13].1, SAMPLE_HASHES[15].1);
    assert!(Hash::parse(&django.replace("$100$", "$1500000$")).is_ok());
    for (text, wanted) in [
        (&*django.replace("$100$", "$3000001$"), "from 1 to 3000000"),
        (&django.replace("saltsalt", ""), "truncated"),
        (&django.replace("sha256", "sha1"), "must have 20 bytes"),
        (&go_auth.replace("$100$", "$1000001$"), "from 1 to 1000000"),
        (&go_auth.replace("sha512", "md5"), "sha256 or sha512"),
        (&format!("PBKDF2$sha256$1$salt${}", "A".repeat(88)), "longer than the maximum"),
        ("PBKDF2$sha512$1$salt$", "truncated"),
        (&*pbkdf2.replace("$101$", "$4000000$"), "from 1 to 1000000"),
        (&*pbkdf2.replace("$101$", "$0$"), "from 1 to 1000000"),
        ("$7$101$c2FsdA==$c2hvcnQ=", "truncated"),
        ("$7$101$c2FsdA==", "truncated"),
        ("$6$c2FsdA==$aGFzaA==", "truncated"),
        (
            "$6$saltsalt$gzY3OAolfMFSB9Ld7iMdOQlViFqO3IOPeU0zkHsD.58tcMxRAFD0Qjfi2sjus3i.8aqWarEvFPREqzp18Jm291",
            "/etc/shadow",
        ),
        ("$y$j9T$F5Jx5fExrKuPp53xLKQ..1$X3DX6M94c7o.9agCG9G317fhZg9SqC.5i5rd.RhAtQ7", "/etc/shadow"),
        ("$apr1$GZnBk8Ck$E6n7Xn8gPp3T0pwvFbnBS1", "`$apr1$` (MD5"),
        ("{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=", "unsalted SHA-1"),
        (&bcrypt.replace("$04$", "$20$"), "bcrypt with cost 14"),
        (&bcrypt[..50], "truncated"),
        (&bcrypt.replace("$2b$", "$2x$"), "`$2x$` (the faulty variant of bcrypt)"),
        (&bcrypt.replace('$', "$$"), "each `$` of the hash is doubled"),
        (&bcrypt.replace('$', "\\$"), "each `$` of the hash is preceded by a backslash"),
        (&format!("\"{bcrypt}\""), "is in quotes"),
        (&emqx[..60], "truncated"),
        (&emqx.replace("prefix$", "prefix$$").replace("$de1024f462fb83910fd13151bd4bd235", ""), "truncated"),
        (&emqx.replace("$5d", "$xd"), "not hexadecimal"),
        (&emqx.replace("sha256:prefix", "md5:prefix"), "`$md5:prefix$`"),
        (&emqx.replace("sha256:prefix", "sha256:disable"), "`$sha256:disable$`"),
        ("hunter2", "is not a hash"),
    ] {
        assert!(why(text).contains(wanted), "{text}: {}", why(text));
    }
    assert!(!why("$hun\u{1b}ter2$").contains('\u{1b}'));
}
