#include "dashboard.h"

// Swift has no way to embed a file that doesn't take the compiler a second per 3 KB.
#pragma clang diagnostic ignored "-Wc23-extensions"

static const unsigned char markup[] = {
#embed "page/index.html"
};

static const unsigned char style[] = {
#embed "page/style.css"
};

// One module: each file uses what those before it declare, and functions of all.
static const unsigned char script[] = {
#embed "page/basics.js"
  ,
#embed "page/json.js"
  ,
#embed "page/routes.js"
  ,
#embed "page/plot.js"
  ,
#embed "page/traffic.js"
  ,
#embed "page/usage.js"
  ,
#embed "page/cluster.js"
  ,
#embed "page/entry.js"
  ,
#embed "page/keys.js"
  ,
#embed "page/watch.js"
  ,
#embed "page/logs.js"
  ,
#embed "page/catalog.js"
  ,
#embed "page/top.js"
  ,
#embed "page/main.js"
};

kvd_dashboard_text kvd_dashboard_markup(void) { return (kvd_dashboard_text){markup, sizeof markup}; }
kvd_dashboard_text kvd_dashboard_style(void) { return (kvd_dashboard_text){style, sizeof style}; }
kvd_dashboard_text kvd_dashboard_script(void) { return (kvd_dashboard_text){script, sizeof script}; }
