# Draws what `cargo xtask bench growth` has measured. Needs the variables `table` and `picture`, which name files.
set terminal svg size 900,620 font "sans-serif,13" background "white"
set output picture
set datafile separator ","
set multiplot layout 2,2 title "CPU time of all nodes for one request, in µs: median, lowest and highest of three runs"
set logscale y
set yrange [20:5000]
set ytics (20, 50, 100, 200, 500, 1000, 2000, 5000)
set grid ytics
set key top left horizontal
set offsets 0.3, 0.3, 0, 0

array series = ["keys", "nodes", "bytes", "connections"]
array labels = ["keys", "nodes", "bytes of a value", "connections to each node"]
rows(name, operation) = sprintf("< grep '^%s,[0-9]*,%s,' %s", name, operation, table)
do for [at = 1:4] {
    set xlabel labels[at]
    plot rows(series[at], "put") using 0:4:5:6:xtic(2) with yerrorlines title "put" lw 2 pt 7 ps 0.6 lc "#d55e00", \
         rows(series[at], "get") using 0:4:5:6 with yerrorlines title "get" lw 2 pt 5 ps 0.6 lc "#0072b2"
}
unset multiplot
