/// The version of kvd.
package let productVersion = "0.4.0"
