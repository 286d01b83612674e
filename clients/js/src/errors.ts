export type ErrorCode =
  | "closed"
  | "connection"
  | "credentials"
  | "handler"
  | "invalid"
  | "outbox-full"
  | "publish"
  | "reload"
  | "storage"
  | "subscription"
  | "too-large"
  | "undecodable";

/** Its message holds no payload and no password. */
export class ClientError extends Error {
  override readonly name = "ClientError";
  readonly code: ErrorCode;
  /** The broker's MQTT 5 Reason Code, if it gave one. */
  readonly reasonCode: number | undefined;

  constructor(code: ErrorCode, message: string, details: { cause?: unknown; reasonCode?: number } = {}) {
    const { reasonCode } = details;
    super(reasonCode === undefined ? message : `${message} (0x${reasonCode.toString(16)})`, details);
    this.code = code;
    this.reasonCode = reasonCode;
  }
}
