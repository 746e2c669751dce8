export type { BatchResult, BatchStep } from "./batch";
export { Client, connect } from "./client";
export type { ClientEvents, ClientOptions } from "./client";
export { bytes, json, text } from "./codecs";
export type { Bytes, Codec } from "./codecs";
export type { ComputeOptions } from "./compute";
export {
  ConditionFailedError, DecodeError, KVError, PartialError, RefusedError, UnavailableError, UnknownOutcomeError,
} from "./errors";
export type { ErrorCode } from "./errors";
export type { CheckedWrite, HandleOptions, Handler, Request } from "./handlers";
export type { Delivery, Job } from "./job";
export type { Bound, Item, ListOptions, RangeOptions } from "./listing";
export type { Lock, LockOptions } from "./lock";
export type { KVLog, Message, MessageOptions, Retention } from "./log";
export type { Entry, GetOptions, KVMap, MapSettings, PatchStep } from "./map";
export type { CallEvent, ClientMetrics, Outcome } from "./metrics";
export type {
  CallOptions, Concern, Condition, ConditionalOptions, IncrementOptions, IterationOptions, ReadLevel, ReadOptions,
  Revision, SetOptions, WriteOptions,
} from "./options";
export type { Queue, QueueLimitOptions, QueueOptions, QueueSettings, QueueStatus, TakeOptions } from "./queue";
export type { Replica, ReplicaChange, ReplicaOptions } from "./replica";
export type { SendOptions } from "./sending";
export { sessionStore } from "./sessions";
export type { SessionStoreMethods, SessionStoreOptions } from "./sessions";
export type { Change, ChangeOptions, WatchedChange } from "./watch";
