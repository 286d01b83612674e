// Chooses each link's Keep Alive.
//
// Pings wait behind a large message. On a slow network they can time out before it has passed, and the next link begins
// with the same message. That link then ends after one and a half Keep Alives with a ping that has no response, so the
// following one gets twice as long.

const USUAL_SECS = 45;
const FACTOR_MAX = 8;
const SECS_MAX = 65_535;

export class KeepAlive {
  readonly usualSecs: number;
  secs: number;

  constructor(usualSecs = USUAL_SECS) {
    this.usualSecs = usualSecs;
    this.secs = usualSecs;
  }

  /** Call it for a link that has failed after it was connected for this long. */
  noteLoss(connectedMs: number, awaitsPingResponse: boolean): void {
    const periods = connectedMs / 1000 / this.secs;
    const mayHaveTimedOut = awaitsPingResponse && periods >= 1 && periods <= 3;
    this.secs = mayHaveTimedOut ? Math.min(2 * this.secs, FACTOR_MAX * this.usualSecs, SECS_MAX) : this.usualSecs;
  }
}
