//! Tests of clusters that begin with a backup.

use super::*;

impl Lab {
    fn restore_from(&self, place: Option<&str>) {
        let asked = json!(place.map(|from| json!({"from": from})));
        self.edit(|cluster| cluster.spec.restore = serde_json::from_value(asked).unwrap());
    }

    /// Returns a new cluster whose restore has begun.
    async fn restoring() -> Self {
        let lab = Self::new(3);
        lab.restore_from(Some("claim://archive/old"));
        let backup = json!({"to": "s3://backups/orders"});
        lab.edit(|cluster| cluster.spec.backup = serde_json::from_value(backup).unwrap());
        for _ in 0..8 {
            lab.run().await.unwrap();
            assert_eq!(lab.condition("Ready").0, "False");
            assert!(lab.are_backups_suspended());
        }
        lab
    }

    fn are_backups_suspended(&self) -> bool {
        self.api.get("cronjobs", "orders-backup").unwrap()["spec"]["suspend"] == true
    }

    fn restore_arguments(&self) -> Option<Value> {
        let mut job = self.api.get("jobs", "orders-restore")?;
        Some(job["spec"]["template"]["spec"]["containers"][0]["args"].take())
    }

    fn end_restore(&self, how: &str) {
        let mut job = self.api.get("jobs", "orders-restore").unwrap();
        job["status"] = json!({"failed": 1, "conditions": [{"type": how, "status": "True"}]});
        self.api.put("jobs", job);
    }
}

#[tokio::test]
async fn a_cluster_is_neither_ready_nor_backed_up_before_its_restore_has_ended() {
    let lab = Lab::restoring().await;
    let command = [
        "backup",
        "restore",
        "/backups/old",
        "--endpoint",
        "orders:9600",
        "--continue",
    ];
    assert_eq!(lab.restore_arguments(), Some(json!(command)));
    assert_eq!(lab.condition("Available").1, "Restoring");
    lab.end_restore("Complete");
    lab.run_until("Ready").await;
    lab.api.remove("jobs", "orders-restore");
    lab.run_times(2).await;
    assert!(!lab.are_backups_suspended());
    assert_eq!(lab.restore_arguments(), None, "once is enough");
}

#[tokio::test]
async fn a_restore_that_has_failed_is_told_and_can_be_corrected_or_given_up() {
    let lab = Lab::restoring().await;
    lab.end_restore("Failed");
    lab.run().await.unwrap();
    assert_eq!(lab.condition("Stalled").1, "RestoreFailed");
    lab.restore_from(Some("gs://backups/old"));
    lab.run_times(3).await;
    assert_eq!(lab.restore_arguments().unwrap()[2], "gs://backups/old");
    assert_eq!(lab.condition("Ready").1, "Restoring");
    lab.restore_from(None);
    lab.run_until("Ready").await;
    assert_eq!(lab.restore_arguments(), None);
}

#[tokio::test]
async fn a_ring_that_exists_or_comes_from_disks_is_not_restored_into() {
    let lab = Lab::ready(3).await;
    lab.restore_from(Some("s3://backups/old"));
    lab.run_times(2).await;
    lab.api.remove("kvrings", "orders");
    lab.edit(|cluster| cluster.status = None);
    lab.run_until("Ready").await;
    assert_eq!(lab.restore_arguments(), None);
}
