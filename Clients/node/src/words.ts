/**
 * Copies UTF-8 in words of 8 bytes, so it reads and overwrites up to 7 more. For a short text, that costs less than a
 * call of native code. The engine might alter a NaN, but that needs the byte 0xff, or 0x7f after a lead byte.
 */
export function copyText(source: DataView, from: number, target: DataView, to: number, length: number): void {
  for (const end = from + length; from < end; from = (from + 8) | 0, to = (to + 8) | 0) {
    target.setFloat64(to, source.getFloat64(from, true), true);
  }
}
