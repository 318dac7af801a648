//! Verifies the signature of a list or a certificate, with the same algorithms as TLS.

use rustls::pki_types::SignatureVerificationAlgorithm;
use x509_parser::asn1_rs::{BitString, Tag};

use crate::pem::der;

pub(super) struct SignedData<'a> {
    pub(super) data: &'a [u8],
    algorithm: &'a [u8],
    signature: BitString<'a>,
}

impl<'a> SignedData<'a> {
    pub(super) fn parse(mut der: &'a [u8]) -> Option<Self> {
        let (data, mut rest) = der::split(der::take_tagged(&mut der, Tag::Sequence)?)?;
        let (algorithm, signature) = algorithm_and_bits(&mut rest)?;
        // Further bytes could be a second list, which must not be ignored.
        der.trim_ascii().is_empty().then_some(Self { data, algorithm, signature })
    }

    /// The implementations of its signature algorithm, one for each kind of key.
    pub(super) fn algorithms(&self) -> impl Iterator<Item = &'static dyn SignatureVerificationAlgorithm> {
        let all = crate::tls::provider().signature_verification_algorithms.all;
        all.iter().copied().filter(|it| it.signature_alg_id().as_ref() == self.algorithm)
    }

    /// `public_key` is a SubjectPublicKeyInfo.
    pub(super) fn is_signed_by(&self, mut public_key: &[u8]) -> bool {
        let info = der::take_tagged(&mut public_key, Tag::Sequence);
        let Some((kind, key)) = info.and_then(|mut info| algorithm_and_bits(&mut info)) else { return false };
        let mut fitting = self.algorithms().filter(|it| it.public_key_alg_id().as_ref() == kind);
        fitting.any(|it| it.verify_signature(&key.data, self.data, &self.signature.data).is_ok())
    }
}

/// rustls identifies an algorithm by its encoded form, which the types of x509-parser do not keep.
fn algorithm_and_bits<'a>(input: &mut &'a [u8]) -> Option<(&'a [u8], BitString<'a>)> {
    Some((der::take_tagged(input, Tag::Sequence)?, der::take::<_, x509_parser::asn1_rs::Error>(input)?))
}
