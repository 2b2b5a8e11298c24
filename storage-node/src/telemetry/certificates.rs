//! Metrics of when the node's certificates expire, and of whether their files can be used.

use std::fmt;

use annulus_replica::metrics::report_gauge;
use annulus_tls::{Certificates, ClientCertificate, SiteCertificates};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;

/// Reports at every scrape when the current certificates expire.
#[derive(Debug)]
pub(crate) struct CertificateCollector {
    /// Certificate shown to other nodes and the operator.
    pub(crate) own: Option<Certificates>,
    /// Certificate shown to clients, if it is a separate one.
    pub(crate) shown: Option<ClientCertificate>,
    /// The node's own certificate again, with the authorities of the other sites, if there are any.
    pub(crate) sites: Option<SiteCertificates>,
}

impl Collector for CertificateCollector {
    fn encode(&self, mut encoder: DescriptorEncoder) -> Result<(), fmt::Error> {
        if let Some(ends) = self.own.as_ref().and_then(Certificates::ends) {
            let name = "certificate_ends_timestamp_seconds";
            let help = "When the node's certificate expires";
            report_gauge(&mut encoder, name, help, ends.as_secs_f64())?;
        }
        if let Some(ends) = self.shown.as_ref().and_then(ClientCertificate::ends) {
            let name = "client_certificate_ends_timestamp_seconds";
            let help = "When the separate certificate for clients expires";
            report_gauge(&mut encoder, name, help, ends.as_secs_f64())?;
        }
        let own = self.own.as_ref().and_then(Certificates::refusal);
        // Both are read from the same certificate and key, so they count once.
        let own = own.or_else(|| self.sites.as_ref().and_then(SiteCertificates::refusal));
        let shown = self.shown.as_ref().and_then(ClientCertificate::refusal);
        let refused = u32::from(own.is_some()) + u32::from(shown.is_some());
        let help = "Certificates whose new files can't be used, so that earlier ones still are";
        report_gauge(&mut encoder, "certificates_refused", help, refused)
    }
}
