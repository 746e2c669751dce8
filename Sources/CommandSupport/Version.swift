/// The version of kvd.
package let productVersion = "0.5.0"
