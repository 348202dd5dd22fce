//! The kinds of events. `docs/reference/events.md` names each. Old and new voters must record the same events for each command.

words! {
    /// The stable name of an event.
    EventKind {
        // A change of leader
        EpochBegan = "epoch_began",
        LeaderChosen = "leader_chosen",
        MayHaveLost = "may_have_lost",
        LeaderPromoted = "leader_promoted",
        LeaderConfirmed = "leader_confirmed",
        LogFetch = "log_fetch",
        FailoverForced = "failover_forced",
        FailoverCancelled = "failover_cancelled",
        DataRetired = "data_retired",
        FalseAlarm = "false_alarm",
        PatienceChanged = "patience_changed",

        // Pauses
        Paused = "paused",
        Resumed = "resumed",
        PauseExpired = "pause_expired",

        // Imports and promotions
        ImportBegan = "import_began",
        ImportChanged = "import_changed",
        ImportFinished = "import_finished",
        PromotionRequested = "promotion_requested",
        PromotionAbandoned = "promotion_abandoned",
        ClusterPromoted = "cluster_promoted",

        // Findings, nodes and backups
        FindingRaised = "finding_raised",
        FindingCleared = "finding_cleared",
        NodeUnreachable = "node_unreachable",
        NodeReachable = "node_reachable",
        BackupEnded = "backup_ended",
        DrillEnded = "drill_ended",
        RestoreFailed = "restore_failed",

        // Sleep
        ClusterAsleep = "cluster_asleep",
        ClusterWoken = "cluster_woken",
        SleepCancelled = "sleep_cancelled",

        // A cluster's life
        ClusterCreated = "cluster_created",
        DeleteRequested = "delete_requested",
        ClusterKept = "cluster_kept",
        ClusterUndeleted = "cluster_undeleted",
        ClusterDeleted = "cluster_deleted",
        DeletedWithIncompleteBackup = "deleted_with_incomplete_backup",

        // Its spec
        SpecChanged = "spec_changed",
        SettingsChanged = "settings_changed",
        SettingsReverted = "settings_reverted",
        SettingsOverridden = "settings_overridden",
        RuntimeChanged = "runtime_changed",
        ClientsChanged = "clients_changed",
        ObjectsChanged = "objects_changed",
        ObjectRecreated = "object_recreated",
        ProjectChanged = "project_changed",

        // Its size
        Autoscaled = "autoscaled",
        AutoscaleAdvised = "autoscale_advised",
        VolumeGrew = "volume_grew",

        // Passwords
        PasswordChanged = "password_changed",

        // Switchovers
        SwitchoverRequested = "switchover_requested",
        SwitchoverScheduled = "switchover_scheduled",
        SwitchoverCancelled = "switchover_cancelled",
        SwitchoverMissed = "switchover_missed",
        SwitchoverEnded = "switchover_ended",

        // Restarts
        RestartRequested = "restart_requested",
        RestartCancelled = "restart_cancelled",
        RestartEnded = "restart_ended",

        // Minor upgrades
        MinorUpgradeRequested = "minor_upgrade_requested",
        MinorUpgradeEnded = "minor_upgrade_ended",
        MinorVersionPinned = "minor_version_pinned",

        // Home regions
        LeaderReturnsHome = "leader_returns_home",
        HomeSuspended = "home_suspended",
        HomeResumed = "home_resumed",

        // Replication
        SyncSetGrew = "sync_set_grew",
        SyncSetShrank = "sync_set_shrank",
        SyncSetChanged = "sync_set_changed",
        DurabilityDegraded = "durability_degraded",
        DurabilityRestored = "durability_restored",
        Cascaded = "cascaded",
        CascadeEnded = "cascade_ended",

        // Standby clusters and seals
        FollowingBegan = "following_began",
        HeadChanged = "head_changed",
        SealRequested = "seal_requested",
        Sealed = "sealed",
        Unsealed = "unsealed",

        // Members
        MemberAdded = "member_added",
        MemberMoving = "member_moving",
        MemberOperationRequested = "member_operation_requested",
        MemberOperationEnded = "member_operation_ended",
        MoveCancelled = "move_cancelled",
        MemberLeaving = "member_leaving",
        MemberStays = "member_stays",
        MemberRemoved = "member_removed",
        MemberRebuilt = "member_rebuilt",
        IncarnationAdopted = "incarnation_adopted",
        DutyChanged = "duty_changed",
        ReadersChanged = "readers_changed",
        Rebalanced = "rebalanced",

        // Their data
        MemberDataLeft = "member_data_left",
        MemberDataRemoved = "member_data_removed",
        SnapshotsRemoved = "snapshots_removed",

        // Major upgrades
        UpgradeRequested = "upgrade_requested",
        UpgradeRehearsalRestarted = "upgrade_rehearsal_restarted",
        UpgradeRehearsed = "upgrade_rehearsed",
        UpgradeDone = "upgrade_done",
        UpgradeAbandoned = "upgrade_abandoned",

        // Rollbacks
        RollbackRequested = "rollback_requested",
        ClusterSetAside = "cluster_set_aside",
        PlaceTaken = "place_taken",
        ClusterReopened = "cluster_reopened",
        RollbackEnded = "rollback_ended",

        // Images
        ImageAdded = "image_added",
        ImageRemoved = "image_removed",

        // Repositories and restores
        RepositoryAdded = "repository_added",
        RepositoryRemoved = "repository_removed",
        RestoreFromOlderBackup = "restore_from_older_backup",
        RestoredPreparedTransactions = "restored_prepared_transactions",
        TableRecoveryEnded = "table_recovery_ended",

        // Nodes
        DeploymentFounded = "deployment_founded",
        NodeJoined = "node_joined",
        NodeUpdated = "node_updated",
        NodeServiceChanged = "node_service_changed",
        MaintenanceBegan = "maintenance_began",
        MaintenanceDone = "maintenance_done",
        MaintenanceEnded = "maintenance_ended",
        NodeShutsDown = "node_shuts_down",
        NodeRemoved = "node_removed",
        NodeRemovalRepeated = "node_removal_repeated",
        KeepersLimited = "keepers_limited",
        KeepersChanged = "keepers_changed",
        QuorumRecovered = "quorum_recovered",

        // The network
        EdgeJoined = "edge_joined",
        EdgeUpdated = "edge_updated",
        EdgeRemoved = "edge_removed",
        MeshChanged = "mesh_changed",
        DomainChanged = "domain_changed",
        SharedPortChanged = "shared_port_changed",
        BalancerChanged = "balancer_changed",
        PortsAdded = "ports_added",
        AddressAdded = "address_added",
        AddressRemoved = "address_removed",
        ReplayAdded = "replay_added",
        ReplayRemoved = "replay_removed",

        // Keys and certificates
        NodeKeyRecorded = "node_key_recorded",
        NodeKeysEnforced = "node_keys_enforced",
        CaAnnounced = "ca_announced",
        CaSwitched = "ca_switched",
        CaSwitchedBack = "ca_switched_back",
        CaRetired = "ca_retired",
        CertificateSet = "certificate_set",
        CertificateRemoved = "certificate_removed",
        CertificateRenewed = "certificate_renewed",
        CertificatesAdvanced = "certificates_advanced",

        // Tokens
        TokenCreated = "token_created",
        TokenRotated = "token_rotated",
        TokenRevoked = "token_revoked",
        AccessRecovered = "access_recovered",
        LoggedIn = "logged_in",
        SsoChanged = "sso_changed",
        JoinTokenMade = "join_token_made",
        JoinTokenRevoked = "join_token_revoked",
        JoinTokensVoided = "join_tokens_voided",

        // Projects
        ProjectCreated = "project_created",
        QuotasChanged = "quotas_changed",
        ProjectDeleted = "project_deleted",

        // Links
        LinkCreated = "link_created",
        LinkChanged = "link_changed",
        LinkRemoved = "link_removed",

        // Followers
        FollowerAdded = "follower_added",
        FollowerRemoved = "follower_removed",
        CommitsGivenUp = "commits_given_up",

        // Webhooks
        WebhookAdded = "webhook_added",
        WebhookRotated = "webhook_rotated",
        WebhookReplayed = "webhook_replayed",
        WebhookDisabled = "webhook_disabled",
        WebhookRemoved = "webhook_removed",

        // The audit
        /// It precedes an action outside the record, such as dropping a database.
        ActionBegan = "action_began",
        ActionDone = "action_done",
        /// An action has failed, or its outcome is unknown.
        ActionFailed = "action_failed",
        PasswordRead = "password_read",
        /// An exposed token has supplied a password.
        PasswordExposed = "password_exposed",
        /// Like `QueriesRead`, it needs the format version [`crate::record::RIGHTS`].
        LogRead = "log_read",
        QueriesRead = "queries_read",
        /// A known token was refused.
        RequestRefused = "request_refused",

        // A break-in
        NodeLockedOut = "node_locked_out",
        NodeDropped = "node_dropped",
        AddressAllowed = "address_allowed",
        ExposureEnded = "exposure_ended",
    }
}

impl EventKind {
    /// The value of the API's parameter `kinds`.
    pub fn list(kinds: &[Self]) -> String {
        Vec::from_iter(kinds.iter().map(Self::as_str)).join(",")
    }
}
