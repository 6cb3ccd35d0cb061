//! The binary form of the balancer's records, requests and responses.

use super::DecodeError;
use super::wire::{self, Reader, Wire, wire_enum, wire_struct};
use crate::balancer::{
    BalancerRecord, BalancerReply, BalancerRequest, BrokerState, BrokerStatus, Condition, DirectoryLoad, LimitCause,
    LoadReport, Mode, MoveLimit, MoveStatus, Obstacle, OwnMove, Preview, Reason, Rebalance, ReplicaLoad, Status,
    Vacancy,
};

wire_enum! {
    BalancerRecord {
        0 => Upgraded {},
        1 => Paused { 0: is_paused },
        2 => Broker { broker_id, state },
        3 => Rebalance { 0: rebalance },
        4 => Move { partition, own },
        5 => Pinned { partition, is_pinned },
        6 => Displaced { partition, assigned },
        7 => Vacancy { broker_id, vacancy },
    }
}
wire_enum! { Vacancy { 0 => Joining {}, 1 => Emptied {} } }
wire_enum! { BrokerState { 0 => Draining { max_moves }, 1 => Maintenance {} } }
wire_struct! { Rebalance { excluded, bytes_per_second, max_moves } }
wire_struct! { OwnMove { reason, directories, is_adopted } }
wire_enum! {
    Reason {
        0 => Repair {}, 1 => Drain {}, 2 => Racks {}, 3 => FullDisk {}, 4 => Bytes {}, 5 => Replicas {}, 6 => Leaders {},
        7 => Return {},
    }
}

wire_struct! {
    LoadReport { broker_id, broker_epoch, applied, is_controller, cordoned, directories } since 2 { move_limit = None }
}
wire_struct! { MoveLimit { bytes_per_second, cause } }
wire_enum! { LimitCause { 0 => Throttle {}, 1 => RampUp {}, 2 => Producers {} } }
wire_struct! { DirectoryLoad { directory_id, path, total_bytes, available_bytes, freeing_bytes, replicas } }
wire_struct! {
    ReplicaLoad { partition, size_bytes, future_bytes, bytes_per_second, high_watermark, is_ready_for_election }
}

wire_enum! {
    BalancerRequest {
        0 => Describe {},
        1 => Preview { drain, rebalance },
        2 => SetPaused { 0: is_paused },
        3 => SetBrokers { brokers, state },
        4 => SetRebalance { 0: rebalance },
        5 => Unpin { topics },
    }
}
wire_enum! { BalancerReply { 0 => Status { 0: status }, 1 => Preview { 0: preview } } }
wire_struct! {
    Status {
        mode, is_paused, is_rebalancing, is_planned, brokers, running, waiting_moves, waiting_bytes, advised_moves,
        remaining_ms, obstacles, completed_moves,
    } since 2 {
        limits = vec![],
    }
}
wire_enum! { Mode { 0 => Off {}, 1 => Advise {}, 2 => Continuous {} } }
wire_struct! { BrokerStatus { broker_id, rack, condition, replicas, bytes, disk_percent, dead_in_ms } }
wire_enum! {
    Condition {
        0 => Active {}, 1 => Cordoned {}, 2 => Unreported {}, 3 => Down {}, 4 => Dead {}, 5 => Draining {},
        6 => Maintenance {}, 7 => Emptied {},
    }
}
wire_struct! { MoveStatus { topic, partition, from, to, reason, bytes, copied_bytes, remaining_ms, obstacle } }
wire_struct! { Obstacle { reason, text, partitions, partition_count, is_lasting } }
wire_struct! { Preview { moves, obstacles, is_partial } }
