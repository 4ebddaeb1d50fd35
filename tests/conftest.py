"""Session-wide pytest configuration.

The summary hook is here because the xdist controller loads only the top-level conftest.
"""

import gc
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest
from hypothesis import HealthCheck, settings

from tests.system.interop.nodejs import MIN_NODE_VERSION, has_nodejs

# These need nothing that `make test` lacks, but it has no time for them. It keeps an end-to-end path for every feature,
# and the tests of revocation, forgery and data loss. Each entry is the start of a test's id.
EXTENDED = (
    "tests/integration/apps/test_gateway.py::test_a_long_link_does_not_overflow_the_response",
    "tests/integration/apps/test_gateway.py::test_a_sequence_id_without_a_status_is_always_news",
    "tests/integration/apps/test_gateway.py::test_hostile_headers_do_not_stop_a_subscriber",
    "tests/integration/apps/test_gateway.py::test_only_its_own_token_changes_a_series",
    "tests/integration/apps/test_gateway.py::test_refusals_are_counted_and_logged",
    "tests/integration/apps/test_gateway.py::test_the_stream_keeps_series_apart",
    "tests/integration/apps/test_gateway_ask.py::test_block_and_reason",
    "tests/integration/apps/test_gateway_heartbeats.py::test_a_dead_gateway_is_overdue_in_its_own_room_only",
    "tests/integration/apps/test_gateway_retries.py::test_failed_request_is_withdrawn",
    "tests/integration/apps/test_gateway_subscribe.py::test_message_from_a_revoked_device_is_marked",
    "tests/integration/apps/test_gateway_subscribe.py::test_topics_are_merged_in_order",
    "tests/integration/apps/test_mcp.py::test_attachments",
    "tests/integration/apps/test_mcp.py::test_chain_of_replies_with_a_bot_is_cut_off",
    "tests/integration/apps/test_mcp.py::test_message_from_a_revoked_device_is_marked",
    "tests/integration/apps/test_mcp.py::test_topic_has_its_author",
    "tests/integration/apps/test_mcp.py::test_waits_continue_after_a_restart",
    "tests/integration/apps/test_mcp.py::test_waits_send_progress",
    "tests/integration/apps/test_ui_hosting.py::test_another_event_stream_ends_the_oldest",
    "tests/integration/apps/test_ui_hosting.py::test_codes_for_another_browser_have_a_rate_limit",
    "tests/integration/apps/test_ui_hosting.py::test_flood_does_not_reset_the_unread_count",
    "tests/integration/apps/test_ui_hosting.py::test_handle_that_is_invited_again_ends_the_user_whom_a_restore_lost",
    "tests/integration/apps/test_ui_hosting.py::test_joining_survives_a_kill_at_each_step",
    "tests/integration/apps/test_ui_hosting.py::test_keys_are_deleted_once_the_directory_revokes_them",
    "tests/integration/apps/test_ui_hosting.py::test_link_has_a_rate_limit_from_any_address",
    "tests/integration/apps/test_ui_hosting.py::test_one_user_cannot_exhaust_the_host",
    "tests/integration/apps/test_ui_hosting.py::test_searches_take_turns_and_let_other_requests_pass",
    "tests/integration/apps/test_ui_hosting.py::test_sending_does_not_wait_for_rendering",
    "tests/integration/apps/test_ui_hosting.py::test_slow_markdown_is_charged_to_its_sender",
    "tests/integration/cli/rooms/test_blob.py::test_get_into_directory",
    "tests/integration/cli/rooms/test_blob.py::test_id_may_start_with_dash",
    "tests/integration/cli/rooms/test_blob.py::test_macos_file_name",
    "tests/integration/cli/rooms/test_blob.py::test_put_rejects_non_files",
    "tests/integration/cli/rooms/test_blob.py::test_rejects_invalid_name",
    "tests/integration/cli/rooms/test_blob.py::test_stdin_requires_name",
    "tests/integration/cli/rooms/test_delete.py",
    "tests/integration/cli/rooms/test_pending.py::test_missed_heartbeat",
    "tests/integration/cli/rooms/test_pending_state.py",
    "tests/integration/cli/rooms/test_tail_options.py",
    "tests/integration/cli/rooms/test_unreadable_history.py",
    "tests/integration/cli/test_edge_cases.py",
    "tests/integration/cli/test_gateway_init.py",
    "tests/integration/cli/test_hostile_input.py",
    "tests/integration/cli/test_invitations.py",
    "tests/integration/cli/test_terminal.py",
    "tests/integration/cli/test_tls.py::test_tls_environment_applies_to_all_commands",
    "tests/integration/cli/users/test_fingerprint.py",
    "tests/integration/cli/users/test_identity.py",
    "tests/integration/cli/users/test_init.py::test_identity_cannot_create_second_bus",
    "tests/integration/cli/users/test_init.py::test_rejects_invalid_token",
    "tests/integration/cli/users/test_init.py::test_rejects_non_http_server",
    "tests/integration/cli/users/test_init.py::test_uninitialized_bus_suggests_init",
    "tests/integration/cli/users/test_profiles.py",
    "tests/integration/client/http/test_failover.py",
    "tests/integration/client/http/test_hostile_responses.py",
    "tests/integration/client/http/test_rate_limits.py",
    "tests/integration/client/logs/test_cache.py",
    "tests/integration/client/logs/test_interrupted_sync.py",
    "tests/integration/client/nats/test_failover.py",
    "tests/integration/client/nats/test_hostile_nats.py",
    "tests/integration/client/test_many_rooms.py",
    "tests/integration/deploy/test_ports.py",
    "tests/integration/deploy/test_release.py",
    "tests/integration/e2e/attacks/test_deletion.py::test_interrupted_erasure_is_finished_at_start",
    "tests/integration/e2e/attacks/test_false_approvals.py::test_answer_that_is_late_only_by_the_askers_clock",
    "tests/integration/e2e/attacks/test_false_approvals.py::test_caller_and_room_agree_when_closings_race",
    "tests/integration/e2e/attacks/test_false_approvals.py::test_denial_while_the_asker_is_out_of_the_room",
    "tests/integration/e2e/attacks/test_false_approvals.py::test_ordinary_use_and_floods_block_nothing",
    "tests/integration/e2e/attacks/test_false_approvals.py::test_voiding_a_denial_lets_no_approval_count",
    "tests/integration/e2e/attacks/test_frame_floods.py",
    "tests/integration/e2e/attacks/test_hidden_messages.py::test_flood_is_skipped_and_its_sender_named",
    "tests/integration/e2e/attacks/test_hidden_messages.py::test_large_messages_count_by_size",
    "tests/integration/e2e/attacks/test_hidden_messages.py::test_search_stops_but_never_with_an_empty_page",
    "tests/integration/e2e/attacks/test_hostile_headers.py",
    "tests/integration/e2e/attacks/test_nats_login.py::test_log_leads_a_stock_client_to_its_credentials",
    "tests/integration/e2e/attacks/test_old_commands.py::test_command_age",
    "tests/integration/e2e/backup/test_invalid_backups.py::test_signed_forgery_is_rejected",
    "tests/integration/e2e/backup/test_verify.py::test_a_corrupt_database_page_does_not_hide_other_damage",
    "tests/integration/e2e/backup/test_verify.py::test_damage_seen_in_use_degrades_health_until_verification_passes",
    "tests/integration/e2e/blobs/",
    "tests/integration/e2e/daemon/",
    "tests/integration/e2e/devices/test_quota.py",
    "tests/integration/e2e/devices/test_races.py::test_member_who_keeps_appending_cannot_starve_their_removal",
    "tests/integration/e2e/devices/test_races.py::test_recovery_after_the_thief_has_used_up_every_limit",
    "tests/integration/e2e/devices/test_revoked_device.py::test_backup_is_rejected",
    "tests/integration/e2e/devices/test_several_devices.py::test_idle_device_declines_a_request_only_if_it_is_the_only_one",
    "tests/integration/e2e/devices/test_total_quota.py",
    "tests/integration/e2e/faults/test_broker_faults.py",
    "tests/integration/e2e/messaging/test_api_misuse.py",
    "tests/integration/e2e/messaging/test_client_close.py",
    "tests/integration/e2e/messaging/test_questions.py::test_ctrl_c_withdraws",
    "tests/integration/e2e/messaging/test_questions.py::test_handlers_may_wait_longer_than_their_timeout",
    "tests/integration/e2e/messaging/test_reading.py::test_read_since_time",
    "tests/integration/e2e/messaging/test_resume.py",
    "tests/integration/e2e/messaging/test_storage_limit.py",
    "tests/integration/e2e/signals/",
    "tests/integration/e2e/test_direct_rooms.py::test_simultaneous_first_messages",
    "tests/integration/programs/test_ask_command.py::test_command_of_a_job_does_not_answer",
    "tests/integration/programs/test_ask_command.py::test_exit_status",
    "tests/integration/programs/test_ask_command.py::test_signal_withdraws",
    "tests/integration/programs/test_ask_command.py::test_tail_shows_how_to_approve",
    "tests/integration/programs/test_bot.py",
    "tests/integration/programs/test_examples.py",
    "tests/integration/programs/test_host_programs.py",
    "tests/integration/programs/test_queue.py",
    "tests/integration/server/backup/test_importer.py",
    "tests/integration/server/broker/attacks/",
    "tests/integration/server/broker/auth/test_callout.py::test_repeated_connect_bans_user",
    "tests/integration/server/broker/auth/test_login_limits.py",
    "tests/integration/server/broker/process/",
    "tests/integration/server/broker/stream/",
    "tests/integration/server/broker/test_",
    "tests/integration/server/daemon/test_broker_audit.py",
    "tests/integration/server/http/connections/test_disconnects.py",
    "tests/integration/server/http/connections/test_floods.py",
    "tests/integration/server/http/connections/test_framing.py",
    "tests/integration/server/http/connections/test_slow_readers.py",
    "tests/integration/server/http/test_bad_input.py",
    "tests/integration/server/http/test_limits.py",
    "tests/integration/server/http/test_openapi.py",
    "tests/integration/server/http/test_page_size.py",
    "tests/integration/server/http/test_problems.py",
    "tests/integration/server/services/test_blobs.py",
    "tests/integration/server/services/test_maintenance.py",
    "tests/integration/server/store/",
    "tests/unit/client/state/test_replay_state.py::test_honest_stream_is_always_accepted",
    "tests/unit/client/state/test_replay_state.py::test_replay_is_rejected_in_later_runs",
    "tests/unit/client/state/test_replay_state.py::test_replay_is_rejected_when_resuming_earlier",
    "tests/unit/client/state/test_replay_state.py::test_state_size_is_bounded",
    "tests/unit/client/test_blob_parts.py",
    "tests/unit/client/test_exclusion_properties.py::TestExclusionMachine",
    "tests/unit/client/test_open_alerts.py::test_large_replies_to_own_items_are_bounded",
    "tests/unit/client/test_open_alerts.py::test_saving_changes_no",
    "tests/unit/client/test_queue_state.py::test_checkpoint_and_clock_do_not_change_the_outcome",
    "tests/unit/crypto/test_encoding.py::test_only_canonical_base64url_decodes",
    "tests/unit/model/test_problem.py::test_parsing_never_raises",
    "tests/unit/model/test_records.py::test_random_field_value_parses_or_is_rejected",
    "tests/unit/model/test_room_properties.py",
    "tests/unit/server/services/test_record_quota.py::test_member_adds_less_than_a_megabyte",
    "tests/unit/server/store/blobs/",
    "tests/unit/server/store/kv/test_entry.py::test_escaped_name_is_a_valid_token",
    "tests/unit/server/store/sqlite/test_model.py",
    "tests/unit/test_advised_commands.py",
    "tests/unit/test_layers.py",
    "tests/unit/util/test_version.py",
)

# CI has no time for these. It keeps a test of each attack and of each way to lose data, but not every variation, such
# as the same fault on a cluster or behind another proxy.
SLOW = (
    "tests/frozen/test_frozen.py::test_kv_directory[0.1.0]",
    "tests/frozen/test_frozen.py::test_kv_directory[0.2.0]",
    "tests/integration/cli/devices/test_linking.py::test_revoked_machine_is_linked_again_as_advised",
    "tests/integration/cli/devices/test_lost_connections.py::test_approval",
    "tests/integration/cli/devices/test_lost_connections.py::test_join_request",
    "tests/integration/cli/devices/test_lost_connections.py::test_recover[False]",
    "tests/integration/cli/devices/test_lost_connections.py::test_recovery_new[False]",
    "tests/integration/cli/devices/test_lost_connections.py::test_revoke[False]",
    "tests/integration/cli/devices/test_recovery.py::test_only_admin_recovers_with_a_private_ca",
    "tests/integration/cli/node/test_doctor.py::test_inaccessible_state",
    "tests/integration/cli/node/test_encrypted_backup.py::test_nightly_script_keeps_the_latest_backups",
    "tests/integration/cli/node/test_settings.py::test_client_needs_no_home_or_account",
    "tests/integration/cli/node/test_settings.py::test_converted_node_starts_as_before_and_invites_to_its_public_url",
    "tests/integration/cli/rooms/test_delete.py::test_terminal_offers_the_whole_frame",
    "tests/integration/cli/rooms/test_queue.py::test_attachment_is_a_temporary_file",
    "tests/integration/cli/rooms/test_queue.py::test_shutdown_lets_jobs_finish_and_then_terminates_them",
    "tests/integration/cli/rooms/test_queue.py::test_worker_waits_for_the_bus",
    "tests/integration/cli/rooms/test_send_and_tail.py::test_text_is_converted_from_the_locale",
    "tests/integration/cli/rooms/test_send_and_tail.py::test_title_alone",
    "tests/integration/cli/test_advice.py",
    "tests/integration/cli/test_outages.py::test_audit_follow_resumes",
    "tests/integration/cli/test_outages.py::test_send_reports_stall",
    "tests/integration/cli/test_unusual_paths.py::test_create_backup_and_restore",
    "tests/integration/e2e/backup/test_conversion.py::test_interrupted_conversion_then_migration_to_another_node",
    "tests/integration/e2e/backup/test_conversion.py::test_interrupted_conversion_to_external_server",
    "tests/integration/e2e/backup/test_conversion.py::test_messages_already_in_the_external_server_stay",
    "tests/integration/e2e/backup/test_interrupted_import.py::test_into_cluster",
    "tests/integration/e2e/backup/test_interrupted_import.py::test_into_external_server",
    "tests/integration/e2e/backup/test_migration.py::test_failed_export_changes_nothing",
    "tests/integration/e2e/backup/test_migration.py::test_rejected_import_leaves_the_target_usable",
    "tests/integration/e2e/backup/test_migration.py::test_standalone_kv_node_can_be_the_source",
    "tests/integration/e2e/backup/test_migration.py::test_target_filled_from_another_copy_is_rejected",
    "tests/integration/e2e/backup/test_migration.py::test_verify_recognizes_an_export",
    "tests/integration/e2e/blobs/test_faults.py::test_full_client_disk_is_reported",
    "tests/integration/e2e/blobs/test_faults.py::test_transfers_survive_a_daemon_restart[stop]",
    "tests/integration/e2e/blobs/test_faults.py::test_upload_restarts_if_the_server_has_different_bytes[8325104]",
    "tests/integration/e2e/blobs/test_faults.py::test_upload_survives_an_outage_longer_than_the_request_timeout",
    "tests/integration/e2e/blobs/test_memory.py",
    "tests/integration/e2e/daemon/test_child_process.py::test_shutdown_notifies_clients_and_completes_if_they_stay",
    "tests/integration/e2e/daemon/test_child_process.py::test_sighup_and_sigpipe_do_not_stop_the_daemon",
    "tests/integration/e2e/daemon/test_child_process.py::test_signal_interrupts_a_slow_startup",
    "tests/integration/e2e/daemon/test_child_process.py::test_signals_leave_no_child_or_bound_port",
    "tests/integration/e2e/daemon/test_process.py::test_serves_with_unwritable_stdout",
    "tests/integration/e2e/daemon/test_process.py::test_signal_causes_a_clean_shutdown[int]",
    "tests/integration/e2e/faults/test_slow_links.py::test_slow_download_does_not_reconnect",
    "tests/integration/e2e/messaging/test_api_misuse.py::test_room_creation_during_revocations",
    "tests/integration/e2e/messaging/test_scale.py::test_concurrent_sends_to_many_rooms",
    "tests/integration/e2e/messaging/test_scale.py::test_login_size_depends_on_requested_rooms_and_is_limited",
    "tests/integration/e2e/messaging/test_scale.py::test_member_of_many_rooms_can_use_any",
    "tests/integration/programs/test_outages.py::test_commands_do_not_wait_in_vain[mcp]",
    "tests/integration/programs/test_outages.py::test_mcp_exits_if_it_finds_its_user_revoked_after_an_outage",
    "tests/integration/server/http/test_openapi.py::test_daemon_conforms_to_the_document",
    "tests/system/cluster/test_damaged_replicas.py::test_equally_damaged_replicas",
    "tests/system/cluster/test_devices.py",
    "tests/system/cluster/test_disk_full.py",
    "tests/system/cluster/test_migration.py::test_restore_to_three_nodes",
    "tests/system/cluster/test_monitoring.py::test_dashboard_and_alerts_follow_the_cluster",
    "tests/system/cluster/test_queue.py",
    "tests/system/cluster/test_quota.py",
    "tests/system/cluster/test_three_nodes.py::test_simultaneous_first_direct_messages",
    "tests/system/compat/test_mixed_cluster.py",
    "tests/system/interop/test_fuzzing.py",
    "tests/system/interop/test_javascript.py::test_detects_",
    "tests/system/interop/test_javascript.py::test_hides_deleted_messages",
    "tests/system/interop/test_javascript.py::test_reads_members_who_link_and_revoke_devices",
    "tests/system/interop/test_javascript.py::test_resumes_after_a_restore",
    "tests/system/interop/test_javascript.py::test_rotates_a_compromised_key_before_sending",
    "tests/system/interop/test_javascript.py::test_works_as_a_linked_device",
    "tests/system/test_gateway_ntfy.py",
    "tests/system/test_gateway_pings.py::test_settings_for_curl_and_apprise",
    "tests/system/test_proxies.py::test_errors_name_the_cause",
    "tests/system/test_proxies.py::test_forward_proxy_is_the_only_way_out",
    "tests/system/test_proxies.py::test_reverse_proxy_responses_are_explained",
    "tests/system/test_proxies.py::test_rotation_in_a_full_room",
    "tests/system/test_smuggling.py::test_each_client_gets_only_its_own_responses[daemon-nginx]",
    "tests/system/test_smuggling.py::test_each_client_gets_only_its_own_responses[gateway-nginx]",
    "tests/system/test_smuggling.py::test_each_client_gets_only_its_own_responses[phones-nginx]",
    "tests/system/test_stranger_memory.py::test_strangers_hold_bounded_memory[together-gateway]",
    "tests/system/test_stranger_memory.py::test_strangers_hold_bounded_memory[together-ui]",
    "tests/system/test_typing.py::test_only_the_mistakes_are_reported[pyright]",
    "tests/system/ui/test_alerts.py::test_a_typed_command_without_effect_is_explained",
    "tests/system/ui/test_alerts.py::test_pings_bury_nothing",
    "tests/system/ui/test_alerts.py::test_replies_and_pings_fold_into_their_cards",
    "tests/system/ui/test_alerts.py::test_series_in_the_timeline",
    "tests/system/ui/test_catching_up.py::test_only_what_was_seen_is_read",
    "tests/system/ui/test_connect_agent.py",
    "tests/system/ui/test_content.py::test_expanding_keeps_the_place",
    "tests/system/ui/test_content.py::test_right_to_left_text",
    "tests/system/ui/test_content.py::test_typed_text_is_markdown_only_by_choice",
    "tests/system/ui/test_devices.py::test_link_and_revoke",
    "tests/system/ui/test_files_and_keys.py::test_enter_inside_a_code_fence",
    "tests/system/ui/test_notifications.py::test_a_mention_is_read_only_if_someone_is_there",
    "tests/system/ui/test_notifications.py::test_direct_messages",
    "tests/system/ui/test_notifications.py::test_mentions_are_completed_and_highlighted",
    "tests/system/ui/test_notifications.py::test_own_alerts_notify_and_own_chat_does_not",
    "tests/system/ui/test_phone.py::test_buttons_in_chromium",
    "tests/system/ui/test_questions.py::test_block_and_reason",
    "tests/system/ui/test_questions.py::test_questions_from_long_before_the_launch",
    "tests/system/ui/test_questions.py::test_typed_choices_and_buttons",
    "tests/system/ui/test_sources.py",
    "tests/system/ui/test_staying_open.py::test_order_is_kept_through_failures",
)

# A shell script's background jobs ignore these signals, and processes started by tests would inherit that.
signal.signal(signal.SIGINT, signal.default_int_handler)
signal.signal(signal.SIGQUIT, signal.SIG_DFL)

# By default Hypothesis fails an example that takes 200 ms, which can happen to any of them on a busy machine.
settings.register_profile("untimed", deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("untimed")


@pytest.fixture(scope="session", autouse=True)
def isolate_profiles(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Keep tests away from the developer's own profiles and bus."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_CONFIG_HOME", str(tmp_path_factory.mktemp("config")))
        patch.setenv("XDG_DATA_HOME", str(tmp_path_factory.mktemp("share")))
        patch.delenv("DBUS_SESSION_BUS_ADDRESS", raising=False)  # or tests would notify the real desktop
        for name in ("PROFILE", "URL", "IDENTITY", "STATE", "CA", "CLIENT_CERT"):
            patch.delenv(f"UNIBUS_{name}", raising=False)
        yield


def pytest_collection() -> None:
    """Pause the garbage collector until `pytest_collection_finish`. It would only scan what stays alive."""
    gc.disable()


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Keep `make test` from importing a module, in every worker, only to deselect all its tests."""
    path = collection_path.relative_to(config.rootpath).as_posix()
    if "not extended" in config.option.markexpr and path.startswith(EXTENDED):
        return True
    return None


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Mark what `make test` leaves to `make test-system`, and what that leaves to `make test-slow`."""
    for item in items:
        if item.nodeid.startswith(SLOW):
            item.add_marker(pytest.mark.slow)
        if item.nodeid.startswith(EXTENDED):
            item.add_marker(pytest.mark.extended)
        if item.nodeid.startswith("tests/system/") and not item.get_closest_marker("smoke"):
            item.add_marker(pytest.mark.system)


def pytest_collection_finish() -> None:
    """Spare the garbage collector the whole suite. Scanning it stalls an in-process broker past its login timeout."""
    gc.collect()
    gc.freeze()
    gc.enable()


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Report tests that were not collected because Node.js is missing."""
    if not has_nodejs():
        version = ".".join(map(str, MIN_NODE_VERSION))
        terminalreporter.section("not run")
        terminalreporter.line(
            f"tests/system/interop/test_{{javascript,fuzzing}}.py: need npm and Node.js {version} or newer on the path"
        )
