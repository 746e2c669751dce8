// Keeps the binary loadable with glibc 2.34, as on RHEL 9 and Amazon Linux 2023. swift-numerics refers to these two
// functions, which got a new symbol version in glibc 2.35. hypotl did not.
long double hypotl(long double x, long double y);

__attribute__((visibility("hidden"))) double hypot(double x, double y) { return (double)hypotl(x, y); }

__attribute__((visibility("hidden"))) float hypotf(float x, float y) { return (float)hypotl(x, y); }
