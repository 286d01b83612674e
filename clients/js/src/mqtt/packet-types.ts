// The numbers of MQTT 5.0 that the encoder and the decoder share.

// Control Packet types (§2.1.2).
export const CONNECT = 1;
export const CONNACK = 2;
export const PUBLISH = 3;
export const PUBACK = 4;
export const PUBREC = 5;
export const PUBREL = 6;
export const PUBCOMP = 7;
export const SUBSCRIBE = 8;
export const SUBACK = 9;
export const UNSUBSCRIBE = 10;
export const UNSUBACK = 11;
export const PINGREQ = 12;
export const PINGRESP = 13;
export const DISCONNECT = 14;

// Property identifiers (§2.2.2.2).
export const MESSAGE_EXPIRY_INTERVAL = 0x02;
export const SUBSCRIPTION_IDENTIFIER = 0x0b;
export const SESSION_EXPIRY_INTERVAL = 0x11;
export const SERVER_KEEP_ALIVE = 0x13;
export const RECEIVE_MAXIMUM = 0x21;
export const MAXIMUM_PACKET_SIZE = 0x27;
export const SUBSCRIPTION_IDENTIFIERS_AVAILABLE = 0x29;
