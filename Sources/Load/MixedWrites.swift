import Glibc
import Wire

/// Whole write requests with values of several sizes, for the text protocols.
///
/// The sizes are spaced evenly on a logarithmic scale. A key always has the same size, whatever its popularity.
struct MixedWrites {
  private static var sizeCount: Int { 16 }

  private let templates: UnsafeMutablePointer<RequestEncoder.Template>

  /// - Parameter head: makes what comes before a value of so many bytes.
  init(sizes: ClosedRange<Int>, trailer: [UInt8], head: (Int) -> RequestEncoder.Template) {
    let value = RequestEncoder.value(sizes.upperBound)
    let least = Double(max(1, sizes.lowerBound))
    templates = .allocate(capacity: Self.sizeCount)
    for index in 0..<Self.sizeCount {
      let factor = pow(Double(sizes.upperBound) / least, Double(index) / Double(Self.sizeCount - 1))
      let size = Int((least * factor).rounded())
      let start = head(size)
      let request = Array(UnsafeBufferPointer(start: start.bytes, count: start.count)) + value.prefix(size) + trailer
      (templates + index).initialize(to: RequestEncoder.Template(request, digits: start.digits))
      start.bytes.deallocate()
    }
  }

  /// Bytes of the longest request.
  var largestCount: Int { templates[Self.sizeCount - 1].count }

  @inline(__always)
  func template(for key: UInt64) -> RequestEncoder.Template {
    var random = SplitMix64(seed: key)
    return templates[Int(random.below(UInt64(Self.sizeCount)))]
  }

  func deallocate() {
    for index in 0..<Self.sizeCount { templates[index].bytes.deallocate() }
    templates.deallocate()
  }
}
