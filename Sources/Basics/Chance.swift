import Wire

/// The engine's random number generator. The process seeds it from the kernel, the simulator from its own seed.
package typealias Chance = SplitMix64
